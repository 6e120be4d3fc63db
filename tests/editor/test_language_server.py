"""`meshwit lsp`, tested through the Language Server Protocol."""

import msgspec
import pytest

from tests.editor.editor import URI, Editor, RefusedError, texts_of
from tests.fake_jobs import ServedJobs
from tests.fake_peer import DEN, OTTER

pytestmark = [pytest.mark.processes, pytest.mark.also_in("lowest")]

pytest.importorskip("pygls", reason="needs the extra `editor`")

SCRIPT = """\
Job:Main(Int:count = 3)
{
    String:face = "😀é"; Trace(face + count);
    Tuple:both = Divide(17, b: count);
    Trace(both.Item2);
    ForEach(x in Int.Range(0, count))
    {
        Trace(x);
    }
}

Job:Divide(Int:a, Int:b)
{
    Return(a / b, a % b);
}
"""


@pytest.fixture(scope="module")
def editor():
    started = Editor()
    yield started
    assert started.leave() == 0


def labels(answer):
    return {item["label"] for item in answer}


def test_valid_script_has_no_diagnostics(editor):
    assert editor.open(SCRIPT) == []


def test_diagnostics_use_utf_16_columns(editor):
    text = SCRIPT.replace("face + count", "face + cuont")
    (fault,) = editor.open(text)
    assert (fault["code"], fault["severity"], fault["source"]) == ("WIT201", 1, "meshwit")
    assert "did you mean `count`?" in fault["message"]
    assert texts_of(text, [fault["range"]]) == ["cuont"]
    assert fault["range"]["start"]["character"] == 38  # the face takes two


def test_latest_edit_wins(editor):
    editor.open(SCRIPT)
    for text in ("Job:Main() { Trac", "Job:Main() { Trace(", "Job:Main() { Trace(1)"):
        version = next(editor.versions)
        editor.notify(
            "textDocument/didChange",
            textDocument={"uri": URI, "version": version},
            contentChanges=[{"text": text}],
        )
    assert [fault["code"] for fault in editor.diagnostics(version)] == ["WIT102", "WIT101"]


def test_member_completion(editor):
    answer = editor.at("completion", SCRIPT.replace("both.Item2", "both.|"))
    assert {"Item1", "Item2", "Count"} <= labels(answer)
    assert "Trace" not in labels(answer)


def test_member_completion_after_incomplete_call(editor):
    answer = editor.at("completion", SCRIPT.replace("Trace(both.Item2);", 'Trace(DateTime("2025/07/18").Ye|'))
    assert "Year" in labels(answer)
    (year,) = (item for item in answer if item["label"] == "Year")
    assert year["detail"] == "Int"


def test_activities_come_with_their_signatures(editor):
    (item,) = (
        item
        for item in editor.at("completion", SCRIPT.replace("both.Item2", "Text.Up|"))
        if item["label"] == "Text.Upper"
    )
    assert item["detail"] == "Text.Upper(String text) -> String"
    assert item["textEdit"]["range"]["start"]["character"] == 10  # the dotted name is replaced as a whole


def test_only_visible_variables_are_offered(editor):
    inside = labels(editor.at("completion", SCRIPT.replace("Trace(x)", "Trace(|)")))
    assert {"x", "count", "both", "Divide", "true", "Int.Range"} <= inside
    assert not {"a", "b"} & inside
    after = labels(editor.at("completion", SCRIPT.replace("    }\n}", "    }\n    |\n}")))
    assert {"both", "Int", "If", "Trace"} <= after
    assert not {"x", "Text.Upper"} & after


@pytest.mark.parametrize("place", ['Trace("|")', "~ | ~", "Int:|"])
def test_no_completion_in_strings_comments_or_new_names(editor, place):
    assert editor.at("completion", f"Job:Main()\n{{\n    {place}\n}}\n") == []


def test_type_completion_in_job_header(editor):
    answer = labels(editor.at("completion", "Job:Main(Int:n, |) { }"))
    assert {"Int", "ImageCollection"} <= answer
    assert "Trace" not in answer


def test_signature_help(editor):
    answer = editor.at("signatureHelp", SCRIPT.replace("Divide(17, b: count)", "Divide(17, |"))
    assert [one["label"] for one in answer["signatures"]] == ["Divide(Int a, Int b) -> Object"]
    assert answer["activeParameter"] == 1


@pytest.mark.parametrize(
    ("marked", "expected"),
    [
        ("Trace(bo|th.Item2)", "Tuple:both"),
        ("Trace(both.It|em2)", "Object:Item2"),
        ("Tra|ce(both.Item2)", "Trace(Object value"),
        ("Trace(Div|ide(1, 2))", "Job:Divide(Int:a, Int:b)"),
        ("In|t:n = 1;", "from -2147483648 to 2147483647"),
    ],
)
def test_hover(editor, marked, expected):
    answer = editor.at("hover", SCRIPT.replace("Trace(both.Item2)", marked))
    assert expected in answer["contents"]["value"]


def test_definitions_of_variables_jobs_and_activities(editor):
    found = editor.at("definition", SCRIPT.replace("face + count", "face + co|unt"))
    assert texts_of(SCRIPT, [found["range"]]) == ["count"]
    assert found["range"]["start"]["line"] == 0
    found = editor.at("definition", SCRIPT.replace("= Divide", "= Div|ide"))
    assert found["range"]["start"] == {"line": 11, "character": 4}
    found = editor.at("definition", SCRIPT.replace("Int.Range", "Text.Up|per"))
    assert found["uri"].endswith("/meshwit/plugins/text/controller.py")


def test_rename_updates_all_references(editor):
    answer = editor.at("rename", SCRIPT.replace("face + count", "fa|ce + count"), newName="smile")
    edits = answer["changes"][URI]
    assert texts_of(SCRIPT, [edit["range"] for edit in edits]) == ["face", "face"]
    answer = editor.at("rename", SCRIPT.replace("Int:b)", "Int:b|)"), newName="divisor")
    assert len(answer["changes"][URI]) == 4  # with the argument `b:` of the call


@pytest.mark.parametrize(
    ("name", "reason"), [("both", "already declared"), ("2nd", "not a name"), ("true", "not a name"), ("a b", "not a")]
)
def test_breaking_rename_is_refused(editor, name, reason):
    with pytest.raises(RefusedError, match=reason):
        editor.at("rename", SCRIPT.replace("face + count", "fa|ce + count"), newName=name)


def test_formatting_matches_fmt(editor):
    editor.open("Job:Main(){Trace( 1 );}")
    options = {"tabSize": 4, "insertSpaces": True}
    (edit,) = editor.request("textDocument/formatting", textDocument={"uri": URI}, options=options)
    assert edit["newText"] == "Job:Main()\n{\n    Trace(1);\n}\n"
    editor.open("Job:Main(){Trace( 1 ;}")
    assert editor.request("textDocument/formatting", textDocument={"uri": URI}, options=options) is None


def test_outline_lists_jobs(editor):
    editor.open(SCRIPT)
    found = editor.request("textDocument/documentSymbol", textDocument={"uri": URI})
    assert [one["name"] for one in found] == ["Main", "Divide"]


def test_other_position_encoding():
    editor = Editor(positionEncodings=["utf-8"])
    assert editor.capabilities["positionEncoding"] == "utf-8"
    (fault,) = editor.open('Job:Main() { Trace("😀é" + x); }')
    assert fault["range"]["start"]["character"] == 30
    assert editor.leave() == 0


def test_remote_only_activity_names_its_peer(tmp_path):
    otter = msgspec.structs.replace(OTTER, controllers={"meshwit_weather:Weather": "1.4"})
    with ServedJobs(tmp_path / "home", None) as served:
        served.peer.known = [DEN, otter]
        editor = Editor(home=tmp_path / "home")
        editor.open("Job:Main() { Weather.Forecast(); }")
        while (
            "otter has the controller Weather 1.4"
            not in editor.notifications[-1]["params"]["diagnostics"][0]["message"]
        ):
            editor.notifications.append(editor.receive())
        assert editor.leave() == 0
