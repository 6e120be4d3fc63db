"""Only its caller can send a program input and signals."""

import msgspec
import pytest

from meshwit.files.program_control import ProgramControl, exchange_control, locate_files


def test_attack_controlling_a_program_without_its_key(tmp_path):
    for file in (files := locate_files(tmp_path, "a" * 32)):
        file.touch()
    with pytest.raises(FileNotFoundError):
        exchange_control(tmp_path, ProgramControl("b" * 32, stdin=b"input"), is_for_attempt=True)
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"key": "a" * 32 + "/../stdout"}, ProgramControl)
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == dict.fromkeys(files, b"")
