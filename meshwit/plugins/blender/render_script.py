"""The script of every render job, whether a command or a browser submits it."""

from typing import Final

_JOB: Final = """
Job:Render(
    Blob:scene, BlobCollection:files, {frame_type}Collection:frames, SceneSettings:settings, String:needed,
    String:frameLabels{parameters}
)
{{{body}
}}
"""
_WHOLE_FRAMES: Final = """
    BlobCollection:shots = Grid.ForEach({item} in frames, ProcessingOptions(Requires: needed, OnError: "Skip"))
        => Render.SceneShot(scene, {frame}, settings, {files});"""
_SPLIT_FRAMES: Final = """
    BlobCollection:shots = [];
    Parallel.ForEach(frame in frames)
    {
        ProcessingOptions:options = ProcessingOptions(Requires: needed, OnError: "Skip");
        BlobCollection:parts = Grid.ForEach(part in Int.Range(0, count), options)
            => Render.ScenePart(scene, frame, part, count, settings, files, samples);
        BlobCollection:shot = Grid.ForEach(whole in [frame], options)
            => Render.ShotOfParts(scene, whole, parts, settings, files, samples);
        shots = shots + shot;
    }"""
_BAKE: Final = "\n    scene = Render.Bake(scene);"
_VIDEO: Final = "\n    Blob:video = Render.Film(scene, shots, frames[0]);"


def build_script(*, split: bool = False, caches: bool = False, bake: bool = False, video: bool = False) -> str:
    """The source of the job `Render`.

    Args:
        split: divide each frame among devices. The job then also takes `count` and `samples`.
        caches: each of `frames` is a map with its `Frame` and its `Caches`. Excludes `split` and `video`.
        bake: bake the scene's simulations first.
        video: encode the frames as a video.
    """
    if split:
        steps = _SPLIT_FRAMES
    elif caches:
        steps = _WHOLE_FRAMES.format(item="each", frame="each.Frame", files="files + each.Caches")
    else:
        steps = _WHOLE_FRAMES.format(item="frame", frame="frame", files="files")
    return _JOB.format(
        frame_type="Map" if caches else "Int",
        parameters=", Int:count, Bool:samples" if split else "",
        body=(_BAKE if bake else "") + steps + (_VIDEO if video else ""),
    )
