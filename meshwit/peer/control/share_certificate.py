"""The shared dashboard's TLS certificate. It persists across restarts, so browsers warn only once and its
fingerprint can be compared."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from meshwit.peer.control.runtime_file import write_private

FILE_NAME: Final = "page.pem"
_DAYS: Final = 3650
_NAME: Final = "meshwit.local"


def certificate_file(folder: Path) -> Path:
    """The file with key and certificate in a profile folder, made if it is missing. Raises OSError."""
    path = folder / FILE_NAME
    if not path.exists():
        write_private(path, _made())
    return path


def fingerprint(path: Path) -> str:
    """The SHA-256 fingerprint of a certificate, in the form in which browsers show it. Raises OSError."""
    text = path.read_text("ascii")
    data = ssl.PEM_cert_to_DER_cert(text[text.index("-----BEGIN CERTIFICATE") :])
    return x509.load_der_x509_certificate(data).fingerprint(hashes.SHA256()).hex(":").upper()


def _made() -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())  # browsers do not support Ed25519, the peer key type
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _NAME)])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=2))  # clocks differ
        .not_valid_after(now + datetime.timedelta(days=_DAYS))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(_NAME)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return private + certificate.public_bytes(serialization.Encoding.PEM)
