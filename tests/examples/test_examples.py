"""The examples run on real input and give what they promise."""

import collections
import os
import re
from pathlib import Path

import pytest

from tests.examples.example_runner import EXAMPLES, run_example
from tests.portability import require_mitsuba

pytestmark = pytest.mark.processes


def test_film_example_produces_video(tmp_path: Path) -> None:
    """As many frames as asked for, of the size asked for, playable, and not all the same picture."""
    require_mitsuba()
    av = pytest.importorskip("av")
    outcome = run_example("film", tmp_path, "--frames", "6", "--width", "96", "--height", "54", "--samples", "2")
    assert outcome["state"] == "completed"
    with av.open(str(tmp_path / "film.mp4")) as film:
        frames = [frame.to_ndarray(format="rgb24") for frame in film.decode(video=0)]
        assert film.streams.video[0].codec_context.name == "h264"
    assert [frame.shape for frame in frames] == [(54, 96, 3)] * 6
    assert abs(frames[0].astype(int) - frames[3].astype(int)).mean() > 1
    assert len(list((tmp_path / "images").glob("*.png"))) == 6


def test_the_contact_sheet_shows_every_photo(tmp_path: Path) -> None:
    """Real photographs, one that is none among them: its place stays empty, the others are there."""
    image = pytest.importorskip("PIL.Image")
    shipped = Path(pytest.importorskip("sklearn").__file__).parent / "datasets" / "images"
    photos = tmp_path / "photos"
    photos.mkdir()
    names = ["china.jpg", "china.png", "flower.jpg", "flower.png"]
    for name in names:
        with image.open((shipped / name).with_suffix(".jpg")) as photo:
            photo.save(photos / name)
    (photos / "broken.jpg").write_bytes(b"no picture at all")
    outcome = run_example(
        "contact_sheet", tmp_path, "--root", str(photos), "--pattern", "*", "--columns", "3", "--cell", "64"
    )
    thumbnails = outcome["variables"]["thumbnails"]
    assert [one is None for one in thumbnails] == [name == "broken.jpg" for name in sorted([*names, "broken.jpg"])]
    with image.open(tmp_path / "sheet.png") as sheet:
        assert sheet.width > 3 * 64
        assert sheet.height > 2 * 64
        assert len(sheet.convert("RGB").getcolors(maxcolors=1 << 24)) > 1000


def test_photos_are_sorted_by_camera_date(tmp_path: Path) -> None:
    image = pytest.importorskip("PIL.Image")
    photos = tmp_path / "photos"
    (photos / "d").mkdir(parents=True)
    for name, taken in (("a.jpg", "2024:05:06 07:08:09"), ("b.jpg", "2025:01:31 23:59:59"), ("d/c.jpg", "")):
        exif = image.Exif()
        exif.get_ifd(0x8769).update({0x9003: taken} if taken else {})
        image.new("RGB", (8, 8)).save(photos / name, exif=exif)
        os.utime(photos / name, (0, 1_000_000_000))
    assert run_example("photos_by_date", tmp_path, "--root", str(photos))["returned"] == [[]]
    copies = sorted(each.relative_to(photos / "by date").as_posix() for each in photos.glob("by date/**/*.jpg"))
    assert copies == ["2001/09/c.jpg", "2024/05/a.jpg", "2025/01/b.jpg"]
    (photos / "d" / "a.jpg").write_bytes((photos / "a.jpg").read_bytes() + b"other")
    again = run_example("photos_by_date", tmp_path, "--root", str(photos))
    assert again["returned"] == [["d/a.jpg"]]


def test_sparse_product_matches_scipy(tmp_path: Path) -> None:
    """Rows multiplied one by one on the workers give what scipy gives in one piece."""
    pytest.importorskip("scipy")
    meshwit = pytest.importorskip("meshwit")
    outcome = meshwit.run(EXAMPLES / "sparse_product.wit", size=120, density=0.05)
    assert outcome.state == "completed", str(outcome.error)
    variables = outcome.variables
    expected = variables["a"].csr @ variables["b"].csr
    assert abs(variables["product"].csr - expected).max() < 1e-9
    assert variables["product"].csr.nnz == expected.nnz > 0


def test_word_count(tmp_path: Path) -> None:
    """Over the sources of the standard library's email package, against a plain count in Python."""
    folder = Path(os.__file__).parent / "email"
    outcome = run_example("words", tmp_path, "--root", str(folder), "--pattern", "*.py", "--top", "25")
    counts: collections.Counter[str] = collections.Counter()
    for path in folder.glob("*.py"):
        counts.update(re.findall(r"[^\W_]+(?:['’][^\W_]+)*", path.read_text(encoding="utf-8").casefold()))
    found = [tuple(entry) for entry in outcome["variables"]["frequencies"]]
    assert len(found) == 25
    assert found[0][1] > 500
    for word, count in found:
        if word.isalpha():
            assert abs(counts[word] - count) <= 0.02 * count


def test_mandelbrot_pixels(tmp_path: Path) -> None:
    pillow = pytest.importorskip("PIL.Image")
    run_example("mandelbrot", tmp_path, "--size", "20")

    def stays(x: int, y: int) -> bool:
        point, z = complex(3 * x / 20 - 2.2, 3 * y / 20 - 1.5), 0j
        for _ in range(60):
            if abs(z) >= 2:
                return False
            z = z * z + point
        return True

    image = pillow.open(tmp_path / "mandelbrot.png").convert("RGB")
    black = {(x, y) for x in range(20) for y in range(20) if image.getpixel((x, y)) == (0, 0, 0)}
    assert black == {(x, y) for x in range(20) for y in range(20) if stays(x, y)} != set()


def test_documents_are_indexed_and_found(tmp_path: Path) -> None:
    (tmp_path / "a.html").write_text("<p>The roof leaks")
    (tmp_path / "c.txt").write_text("The door sticks")
    assert run_example("search_documents", tmp_path, "--words", "roof", "--batch", "1")["trace"] == [
        "2 documents in index.sqlite",
        "a.html: The [roof] leaks",
    ]


@pytest.mark.long
def test_measurements_are_summarised_and_plotted(tmp_path: Path) -> None:
    outcome = run_example("sql_charts", tmp_path)
    means = [float(line.split(": ")[1]) for line in outcome["trace"]]
    assert means == pytest.approx([12, 15], abs=0.2)
    assert len(list(tmp_path.rglob("*.png"))) == 5
