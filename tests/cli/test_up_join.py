"""The prompts and messages on a device that is joining."""

import asyncio
import os

import pytest

from meshwit.cli.hosting import up_join
from meshwit.cli.hosting.up_join import PlainPrompt, TerminalPrompt


@pytest.fixture
def keyboard():
    """A descriptor that is read, and one that is typed at."""
    read, typed = os.pipe()
    yield read, typed
    os.close(typed)  # ends the thread that reads
    os.close(read)


def test_prompt_appears_once_below_messages(keyboard, capsys, monkeypatch):
    monkeypatch.setattr(up_join, "QUESTION_AFTER_S", 0.01)
    read, typed = keyboard
    shown = ""

    async def until(text: str) -> None:
        nonlocal shown
        while not shown.endswith(text):
            await asyncio.sleep(0.005)
            shown += capsys.readouterr().err

    async def main() -> None:
        async with asyncio.timeout(20):
            prompt = TerminalPrompt(read)
            asking = asyncio.create_task(prompt.code())
            await asyncio.sleep(0)
            prompt.found(["anna@den"])
            prompt.words("otter violin", "anna@den")
            await until("code: ")
            prompt.found(["anna@den"])
            prompt.say("steals\x1b[2J the screen")
            await until("screen\ncode: ")
            os.write(typed, b"\n")
            await until("code: code: ")
            os.write(typed, b"41-otter-violin\n")
            assert await asking == "41-otter-violin"
            prompt.say("joined")
            await until("joined\n")
            await asyncio.sleep(0.03)

    asyncio.run(main())
    assert (shown + capsys.readouterr().err).splitlines() == [
        "found the mesh anna@den",
        "type the code that `meshwit invite` shows on one of its members",
        "or join without a code: this device shows: otter violin",
        "run `meshwit approve` on a member of anna@den, if the same words are shown there",
        "code: ",
        "steals\ufffd[2J the screen",
        "code: code: joined",  # what was typed, and its line breaks, a terminal shows by itself
    ]


def test_approval_is_confirmed_during_code_prompt(keyboard, capsys, monkeypatch):
    monkeypatch.setattr(up_join, "QUESTION_AFTER_S", 0.0)
    read, typed = keyboard
    question = "does it show `otter violin` there too? (y/n) "
    shown = ""

    async def main() -> list[object]:
        nonlocal shown
        async with asyncio.timeout(20):
            prompt = TerminalPrompt(read)
            asking = asyncio.create_task(prompt.code())
            await asyncio.sleep(0)
            confirming = asyncio.create_task(prompt.confirm("otter violin", "anna@den"))
            for answer, times in ((b"perhaps\n", 1), (b"y\n", 2)):
                while shown.count(question) < times:
                    await asyncio.sleep(0.005)
                    shown += capsys.readouterr().err
                os.write(typed, answer)
            confirmed = await confirming
            os.write(typed, b"41-otter-violin\n")
            return [confirmed, await asking]

    assert asyncio.run(main()) == [True, "41-otter-violin"]


def test_network_messages_are_sanitized_without_terminal(capsys):
    prompt = PlainPrompt()
    prompt.found(["anna\x1b[2J"])
    prompt.found(["anna\x1b[2J"])
    prompt.found(["anna\x1b[2J", "ben"])
    prompt.words("otter\x1b[2J violin", "anna")

    said = capsys.readouterr().err
    assert "\x1b" not in said
    assert len(said.splitlines()) == 4


def test_ownership_prompt_only_on_terminal(keyboard, capsys, monkeypatch):
    monkeypatch.setattr(up_join, "QUESTION_AFTER_S", 0.0)
    read, typed = keyboard

    async def main() -> list[bool]:
        answers = []
        prompt = TerminalPrompt(read)
        async with asyncio.timeout(20):
            for answer in (b"y\n", b"no\n"):
                asking = asyncio.create_task(prompt.mine("den"))
                while "is this device yours, like den?" not in capsys.readouterr().err:
                    await asyncio.sleep(0.005)
                os.write(typed, answer)
                answers.append(await asking)
        return [*answers, await PlainPrompt().mine("den")]

    assert asyncio.run(main()) == [True, False, False]
