"""From words to values."""

import decimal
import json
import os
from pathlib import Path

import msgspec
import pytest
from cli_process import ROOT

from meshwit.cli.parameters import list_parameters, read_parameters, read_parameters_file, split_arguments
from meshwit.client.errors import CommandError, ExitCode
from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.offer import Offer
from meshwit.lang.parameter_parsing import usage_text
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.plugins import Int, ScriptRecord, String
from meshwit.plugins.structs import StructType
from meshwit.plugins.variables import Variables


class Frame(ScriptType):
    name = "Frame"


class Vector(ScriptType):
    name = "Vector"
    element = "Double"


class Shot(ScriptRecord):
    """A shot."""

    title: String
    frames: Int


TYPES = Offer((*Variables.types, Frame(), Vector()), (), (), {}).types


def parameter(type: str, name: str = "x", **more) -> JobParameter:
    return JobParameter(name, type, optional="default" in more, default=more.get("default"))


def value_of(type: str, *words: str) -> object:
    return read_parameters(["--x", *words], [parameter(type)], TYPES)["x"]


# --- splitting -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["--a", "1"], {"a": [["1"]]}),
        (["--a=1"], {"a": [["1"]]}),
        (["--a", "-5", "--b", "-1:-3:-1"], {"a": [["-5"]], "b": [["-1:-3:-1"]]}),
        (["--a", "1", "2", "--a", "3"], {"a": [["1", "2"], ["3"]]}),
        (["--fast", "--b", "x"], {"fast": [[]], "b": [["x"]]}),
        (["--a=--b"], {"a": [["--b"]]}),
        (["--a="], {"a": [[""]]}),
        (["--a=x=y\n"], {"a": [["x=y\n"]]}),
        (["--frame-count", "1"], {"frame_count": [["1"]]}),
        (["--param.json", "1", "--param.out=2"], {"json": [["1"]], "out": [["2"]]}),
        ([], {}),
    ],
)
def test_arguments_are_grouped_by_name(words, expected):
    assert split_arguments(words) == expected


@pytest.mark.parametrize("words", [["1:240"], ["--a=1", "2"], ["-x", "3"]])
def test_a_value_without_a_name_is_an_error(words):
    with pytest.raises(CommandError, match="unexpected"):
        split_arguments(words)


# --- one value -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("type", "word", "expected"),
    [
        ("Int", "5", 5),
        ("Int", "-5", -5),
        ("Int", "007", 7),
        ("Int", "1e3", 1000.0),
        ("Int", "many", "many"),
        ("Double", ".5", 0.5),
        ("Double", "-1e-3", -1e-3),
        ("Decimal", "0.10", decimal.Decimal("0.10")),
        ("Bool", "true", True),
        ("Bool", "FALSE", False),
        ("Bool", "perhaps", "perhaps"),
        ("String", "5", "5"),
        ("String", "true", "true"),
        ("String", "1:3", "1:3"),
        ("String", '"quoted"', '"quoted"'),
        ("TimeSpan", "6:12:14", "6:12:14"),
        ("Color", "#336699", "#336699"),
        ("Object", "NULL", None),
        ("Object", '"5"', "5"),
        ("Object", "[1, [2]]", [1, [2]]),
    ],
)
def test_a_value_is_read_by_its_type(type, word, expected):
    found = value_of(type, word)
    assert (found, found.__class__) == (expected, expected.__class__)


def test_a_bool_needs_no_value():
    assert value_of("Bool") is True


@pytest.mark.parametrize("words", [(), ("1", "2"), ("1", "--x", "2")])
def test_a_single_value_is_given_once(words):
    with pytest.raises(CommandError, match=r"parameter `x` \(Int\)"):
        value_of("Int", *words)


def test_double_overflow_is_an_error():
    with pytest.raises(CommandError, match="1e400 is too large"):
        value_of("Double", "1e400")


def test_overlong_number_is_an_error():
    with pytest.raises(CommandError, match="too many digits"):
        value_of("Int", "9" * 10_000)


# --- collections -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("type", "words", "expected"),
    [
        ("IntCollection", ["1:5"], [1, 2, 3, 4, 5]),
        ("IntCollection", ["1:240:100"], [1, 101, 201]),
        ("IntCollection", ["3:1:-1"], [3, 2, 1]),
        ("IntCollection", ["-1:1"], [-1, 0, 1]),
        ("IntCollection", ["4:4"], [4]),
        ("IntCollection", ["1:3,10, 20:22"], [1, 2, 3, 10, 20, 21, 22]),
        ("IntCollection", ["1", "2", "--x", "3"], [1, 2, 3]),
        ("IntCollection", ["[1, 2]", "3"], [1, 2, 3]),
        ("IntCollection", ["[]"], []),
        ("FrameCollection", ["1:3"], [1, 2, 3]),
        ("DoubleCollection", ["0.5,1"], [0.5, 1]),
        ("Array", ["1,a,true"], [1, "a", True]),
        ("Vector", ["1,2.5"], [1, 2.5]),
        ("StringCollection", ["a,1:3"], ["a", "1:3"]),
        ("StringCollection", ["a", "--x", "b"], ["a", "b"]),
        ("StringCollection", ['["a,b"]'], ["a,b"]),
        ("StringCollection", ["Lee, Ann", "Wu, Bo"], ["Lee, Ann", "Wu, Bo"]),
        ("StringCollection", ["a,b", "--x", "c"], ["a", "b", "c"]),
        ("TimeSpanCollection", ["1:00:00,2:00:00"], ["1:00:00", "2:00:00"]),
    ],
)
def test_a_collection_takes_ranges_lists_and_json(type, words, expected):
    assert value_of(type, *words) == expected


@pytest.mark.parametrize(
    ("word", "reason"),
    [
        ("5:1", "to count down, write 5:1:-1"),
        ("1:5:0", "step of zero"),
        ("1:99999999999", "at most"),
        ("[1, 2", "not valid JSON"),
        ("[" * 100_000, "cannot be read|not valid JSON"),
    ],
)
def test_invalid_collection_is_explained(word, reason):
    with pytest.raises(CommandError, match=reason):
        value_of("IntCollection", word)


def test_a_collection_needs_a_value():
    with pytest.raises(CommandError, match="missing"):
        value_of("IntCollection")


# --- files -----------------------------------------------------------------------------------------------------


def test_a_blob_is_a_file(tmp_path: Path):
    file = tmp_path / "a,b.bin"
    file.write_bytes(b"x")

    assert value_of("Blob", str(file)) == file
    assert value_of("BlobCollection", str(file), str(file)) == [file, file]
    assert value_of("BlobCollection", json.dumps([str(file)])) == [file]


def test_a_missing_file_is_an_error(tmp_path: Path):
    with pytest.raises(CommandError, match="there is no file"):
        value_of("Blob", str(tmp_path / "nothing"))
    with pytest.raises(CommandError, match="is a folder"):
        value_of("Blob", str(tmp_path))


# --- unknown ones ----------------------------------------------------------------------------------------------

FILM = [parameter("FrameCollection", "frames"), parameter("Int", "width", default=640), parameter("String", "title")]


def test_unknown_parameter_lists_valid_ones():
    with pytest.raises(CommandError) as caught:
        read_parameters(["--widht", "5"], FILM, TYPES)

    assert caught.value.code is ExitCode.USAGE
    assert "no parameter `widht`" in caught.value.message
    assert "did you mean --width?" in caught.value.hint
    assert "--frames  FrameCollection" in caught.value.hint


def test_parameters_are_listed_with_types_and_defaults():
    assert list_parameters(FILM, TYPES) == [
        "--frames  FrameCollection  1:240 or 1,2,3",
        "--width   Int              = 640",
        '--title   String           text in double quotes, "..."',
    ]
    assert list_parameters([], TYPES) == ["it takes no parameters"]


def test_records_and_maps_are_listed_as_json():
    types = {"Shot": StructType("Shot", Shot), **TYPES}
    shown = [usage_text(parameter(name), types[name]) for name in ("Shot", "Map")]
    assert shown == ['{"Title": …, "Frames": …}', '{"Name": …}']
    assert usage_text(parameter("ShotCollection"), CollectionType(types["Shot"])) == f"[{shown[0]}]"


WEATHER = """
from meshwit.plugins import Controller, Double, ScriptRecord, String, activity
class Station(ScriptRecord):
    name: String
    height: Double = 5.0
class Weather(Controller):
    @activity
    def Tell(self, station: Station) -> String:
        return f"{station.name} at {station.height}"
"""
STATIONS = """
Job:Main(StationCollection:stations, Station:home)
{
    StringCollection:all = Grid.ForEach(one in stations) => Weather.Tell(one);
    String:own = Weather.Tell(home);
}
"""


@pytest.mark.processes
def test_records_are_given_as_json_on_the_command_line(cli, script, tmp_path: Path):
    about = tmp_path / "site" / "weather-1.0.dist-info"
    about.mkdir(parents=True)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: weather\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\nweather = weather:Weather\n")
    (about.parent / "weather.py").write_text(WEATHER)
    words = ["--stations", '[{"name": "a"}, {"Name": "b", "Height": 99}]', "--home", '{"name": "c"}']
    env = {"PYTHONPATH": os.pathsep.join((str(about.parent), str(ROOT)))}

    done = cli("run", script(STATIONS), "--json", "--workers", "1", *words, env=env)

    assert done.returncode == 0, done.stdout + done.stderr
    variables = json.loads(done.stdout)["variables"]
    assert (variables["all"], variables["own"]) == (["a at 5.0", "b at 99.0"], "c at 5.0")


# --- parameter files -------------------------------------------------------------------------------------------


def from_file(path: Path, *parameters: JobParameter) -> dict[str, object]:
    return read_parameters_file(path, parameters, TYPES)


def test_a_json_file_gives_parameters(tmp_path: Path):
    (tmp_path / "scene.bin").write_bytes(b"x")
    file = tmp_path / "params.json"
    file.write_text('{"frames": "1:3", "width": 320, "title": "1:3", "scene": "scene.bin", "sizes": [1, 2]}')

    found = from_file(file, *FILM, parameter("Blob", "scene"), parameter("IntCollection", "sizes"))

    assert found == {
        "frames": [1, 2, 3],
        "width": 320,
        "title": "1:3",
        "scene": tmp_path / "scene.bin",
        "sizes": [1, 2],
    }


def test_a_messagepack_file_gives_parameters(tmp_path: Path):
    file = tmp_path / "params.msgpack"
    file.write_bytes(msgspec.msgpack.encode({"width": 320}))

    assert from_file(file, *FILM) == {"width": 320}


@pytest.mark.parametrize("text", ["", "{", "[1]", '{"heigth": 1}', "\x80"])
def test_invalid_parameter_file(tmp_path: Path, text):
    file = tmp_path / "params.json"
    file.write_bytes(text.encode("latin-1"))

    with pytest.raises(CommandError):
        from_file(file, *FILM)


def test_a_missing_parameter_file_is_an_error(tmp_path: Path):
    with pytest.raises(CommandError, match="No such file"):
        from_file(tmp_path / "params.json", *FILM)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_windows_encoded_parameter_files(tmp_path: Path, encoding: str):
    file = tmp_path / "params.json"
    file.write_bytes('{"width": 320,\r\n "title": "é"}\r\n'.encode(encoding))

    assert from_file(file, *FILM) == {"width": 320, "title": "é"}


def test_numeric_strings_parse_like_arguments(tmp_path: Path):
    file = tmp_path / "params.json"
    file.write_text('{"width": " 320 ", "title": "007", "fast": "false", "price": "0.10", "sizes": ["1", 2]}')
    more = parameter("Bool", "fast"), parameter("Decimal", "price"), parameter("IntCollection", "sizes")

    found = from_file(file, *FILM, *more)

    expected = {"width": 320, "title": "007", "fast": False, "price": decimal.Decimal("0.10"), "sizes": [1, 2]}
    assert found == expected


def test_a_toml_file_gives_parameters(tmp_path: Path):
    file = tmp_path / "params.toml"
    file.write_text('width = 320\ntitle = "x"\nframes = [1, 2]\nday = 2025-07-18\n')

    found = from_file(file, *FILM, parameter("DateTime", "day"))

    assert found == {"width": 320, "title": "x", "frames": [1, 2], "day": "2025-07-18"}


@pytest.mark.parametrize("name", ["params.yaml", "params.csv"])
def test_unsupported_format_lists_supported_ones(tmp_path: Path, name: str):
    (tmp_path / name).write_text("width: 320\n")

    with pytest.raises(CommandError) as caught:
        from_file(tmp_path / name, *FILM)

    assert ".json, .toml, .msgpack" in caught.value.message


def test_encoding_error_names_line(tmp_path: Path):
    file = tmp_path / "params.json"
    file.write_bytes('{"width": 1,\n"title": "é"}'.encode("windows-1252"))

    with pytest.raises(CommandError, match=r"is not UTF-8 text: byte 0xe9 in line 2.*: save it as UTF-8"):
        from_file(file, *FILM)


def test_string_naming_a_file_stays_a_string(tmp_path: Path):
    """As `--photos *.jpg` does where just one file matches."""
    (tmp_path / "Lee, Ann.jpg").touch()
    assert value_of("StringCollection", str(tmp_path / "Lee, Ann.jpg")) == [str(tmp_path / "Lee, Ann.jpg")]
