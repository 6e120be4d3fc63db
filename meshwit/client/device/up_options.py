"""Reads the options of `meshwit up`, and writes them back as arguments for a background process or a service."""

from collections.abc import Sequence

from meshwit.bench.capabilities import check_properties
from meshwit.client.errors import CommandError
from meshwit.model.sizes import parse_size
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.transport.addresses import is_unrouted, normalize_address
from meshwit.requirements.resources import parse_supply

PORT_MAX = 65535


def read_host(text: str, option: str = "--peer") -> tuple[str, int]:
    """`den.local`, `192.168.1.5:7946`, `[fe80::1]:7946` or `fe80::1` as host and port; 0 where none is named.

    Raises:
        CommandError: the text is neither a host nor a host with a port.
    """
    host, port = text.strip(), ""
    if host.startswith("["):
        host, closed, port = host[1:].partition("]")
        if not closed or (port and not port.startswith(":")):
            host = ""
        port = port.removeprefix(":")
    elif host.count(":") == 1:
        host, _, port = host.partition(":")
        host = host if port else ""
    fits = port == "" or (port.isascii() and port.isdecimal() and len(port) <= 5 and 0 < int(port) <= PORT_MAX)
    if not host or not fits or any(one.isspace() or one in "/@[]" for one in host):
        hint = "for example, den.local, 192.168.1.5:7946 or [fe80::1]:7946"
        raise CommandError(f"{option}: `{text}` is not a host", hint)
    return host, int(port or 0)


def read_public_addresses(texts: Sequence[str] | None) -> tuple[tuple[str, int], ...] | None:
    """Parse `--public-address`; None for no strings, empty for one empty string. Raises CommandError."""
    if not texts:
        return None
    try:
        found = tuple(normalize_address(*read_host(text, "--public-address")) for text in texts if text)
    except ValueError as error:
        raise CommandError(f"--public-address: {error}") from None
    for host, _ in found:
        if is_unrouted(host) or host in ("0.0.0.0", "::", "localhost"):
            raise CommandError(f"--public-address: other networks cannot reach {host}", "use the router's address")
    return found


def read_relay_rate(mbit: float | None) -> float | None:
    """Check `--relay-rate`. Raises CommandError."""
    if mbit and not 1 <= mbit <= 100_000:
        raise CommandError(f"--relay-rate: {mbit:g} is out of range", "use 1 to 100000 Mbit/s, or 0 not to relay")
    return mbit


def read_environments(text: str | None) -> int | None:
    """Parse `--environments` into bytes. Raises CommandError."""
    try:
        return None if text is None else 0 if text in ("off", "0") else parse_size(text)
    except ValueError as error:
        raise CommandError(f"--environments: {error}", "for example, 20GB or off") from None


def format_host(host: str, port: int) -> str:
    """The text that `read_host` reads back."""
    if not port:
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def read_properties(texts: Sequence[str] | None) -> dict[str, str] | None:
    """Parse `site=berlin` into name and value; None for no strings, empty for one empty string.

    Raises:
        CommandError: a string is malformed, or the name is not allowed.
    """
    if not texts:
        return None
    properties = {}
    for text in [] if list(texts) == [""] else texts:
        name, equals, value = text.partition("=")
        if not equals or not name.strip():
            raise CommandError(f"--property: `{text}` has no value", "for example, site=berlin")
        properties[name.strip()] = value.strip()
    try:
        return check_properties(properties)
    except ValueError as error:
        raise CommandError(f"--property: {error}") from None


def read_resources(texts: Sequence[str] | None) -> dict[str, int] | None:
    """Parse `matlab=2`; None for no strings. Raises CommandError."""
    try:
        return parse_supply(texts) if texts else None
    except ValueError as error:
        raise CommandError(f"--resource: {error}", "for example, matlab=2") from None


def read_functions(text: str | None) -> tuple[str, ...] | None:
    """Turn `numpy,mypackage` into packages; None stays None. Raises CommandError."""
    if text is None:
        return None
    packages = tuple(dict.fromkeys(one.strip() for one in text.split(",") if one.strip()))
    for package in packages:
        if not all(part.isidentifier() for part in package.split(".")):
            hint = "for example, numpy,mypackage.parts"
            raise CommandError(f"--functions: `{package}` is not the name of a package", hint)
    return packages


def as_arguments(options: UpOptions) -> list[str]:
    """The arguments of `meshwit up` for these options, without the token: everybody on the device can list
    processes."""
    arguments: list[str] = []
    if options.home is not None:
        arguments += ["--home", str(options.home.absolute())]
    if options.name:
        arguments += ["--name", options.name]
    if options.person:
        arguments += ["--person", options.person]
    if options.slots is not None:
        arguments += ["--slots", str(options.slots)]
    if options.properties is not None:
        for text in [f"{name}={value}" for name, value in options.properties.items()] or [""]:
            arguments += ["--property", text]
    if options.functions is not None:
        arguments += ["--functions", ",".join(options.functions)]
    if options.resources is not None:
        arguments += ["--resource", ",".join(f"{name}={amount}" for name, amount in options.resources.items())]
    if options.sandbox is not None:
        arguments.append("--sandbox" if options.sandbox else "--no-sandbox")
    if (limits := options.sandbox_limits) is not None:
        memory = f",memory={limits.memory_bytes}" if limits.memory_bytes else ""
        arguments += [
            "--sandbox-limits",
            f"disk={limits.disk_bytes},processes={limits.processes},time={limits.time_s:f}s{memory}",
        ]
    if options.allow_pickle:
        arguments.append("--allow-pickle")
    for host, port in options.peers:
        arguments += ["--peer", format_host(host, port)]
    if options.when is not None:
        arguments += ["--when", options.when]
    if options.public_addresses is not None:
        for text in [format_host(*each) for each in options.public_addresses] or [""]:
            arguments += ["--public-address", text]
    if options.relay_rate is not None:
        arguments += ["--relay-rate", str(options.relay_rate)]
    if options.environments_bytes is not None:
        arguments += ["--environments", f"{options.environments_bytes}B" if options.environments_bytes else "off"]
    if options.map_port:
        arguments.append("--map-port")
    if options.port:
        arguments += ["--port", str(options.port)]
    flags = {"--open": options.open, "--new": options.new, "--mine": options.mine}
    return arguments + [flag for flag, wanted in flags.items() if wanted]
