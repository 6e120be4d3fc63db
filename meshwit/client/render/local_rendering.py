"""Renders frames with the calls of an executor, when no peer is running."""

from collections.abc import Iterator, Sequence
from concurrent.futures import Future, as_completed
from typing import Any

from meshwit.client.executor.executor import Executor
from meshwit.client.render.scene_inputs import first_line
from meshwit.client.task_errors import TaskError
from meshwit.plugins.blender.render_work import FrameResult, Work
from meshwit.plugins.blender.stored_scenes import StoredScene


def make_frames(executor: Executor, work: Work, stored: StoredScene, numbers: Sequence[int]) -> Iterator[FrameResult]:
    """Yield frames as they finish."""
    for number, call in (_render_parts if work.cut else _render_whole)(executor, work, stored, numbers):
        try:
            yield FrameResult(number, call.result())
        except TaskError as reason:
            yield FrameResult(number, error=first_line(reason))


def _render_whole(
    executor: Executor, work: Work, stored: StoredScene, numbers: Sequence[int]
) -> Iterator[tuple[int, Future[Any]]]:
    calls = {
        executor.submit("Render.SceneFrame", stored.scene, number, work.settings, stored.files): number
        for number in numbers
    }
    return ((calls[call], call) for call in as_completed(calls))


def _render_parts(
    executor: Executor, work: Work, stored: StoredScene, numbers: Sequence[int]
) -> Iterator[tuple[int, Future[Any]]]:
    count, rest = work.parts, (work.settings, stored.files, work.cut == "samples")
    calls = {
        number: [executor.submit("Render.ScenePart", stored.scene, number, part, count, *rest) for part in range(count)]
        for number in numbers
    }
    for number, parts in calls.items():
        if failed := next((part for part in parts if part.exception()), None):
            yield number, failed
        else:
            images = [part.result() for part in parts]
            yield number, executor.submit("Render.SceneOfParts", stored.scene, number, images, *rest)
