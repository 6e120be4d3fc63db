"""Files of results as a browser gets them: small pictures, and nothing that could run."""

import io
from pathlib import Path

import pytest
from PIL import Image

from meshwit.files.blob_store import BlobStore
from meshwit.peer.jobs.previews import Previews
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.peer.control.test_access import request


class Files(FakeJobs):
    """Jobs whose files lie in a store."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.store = BlobStore(folder)

    async def file(self, hash: str, size: int) -> Path:
        found = self.store.find(hash, size)
        assert found is not None
        return found

    async def thumbnail(self, hash: str, size: int) -> bytes:
        return await Previews().of(await self.file(hash, size))


def picture(kind: str, side: int) -> bytes:
    data = io.BytesIO()
    Image.radial_gradient("L").resize((side, side)).save(data, kind)
    return data.getvalue()


@pytest.mark.parametrize(
    ("data", "query", "kind", "is_saved"),
    [
        (picture("PNG", 900), "type=image/png&preview=true", "image/webp", False),
        (picture("TIFF", 900), "type=image/tiff&preview=true", "image/webp", False),
        (picture("PNG", 64), "type=image/png", "image/png", False),
        (b"no picture", "type=image/png&preview=true", "image/png", False),
        (b"<svg onload='alert(1)'/>", "type=image/svg%2Bxml&preview=true", "application/octet-stream", True),
        (b"<script>alert(1)</script>", "type=text/html&name=a.html", "text/plain; charset=utf-8", False),
        (b"<script>alert(1)</script>", "type=application/xhtml%2Bxml", "application/octet-stream", True),
        (b"film", "type=video/mp4&save=true", "video/mp4", True),
    ],
)
def test_attack_executable_result_files(tmp_path, data, query, kind, is_saved):
    jobs = Files(tmp_path / "blobs")
    blob = jobs.store.put(data)
    with ServedJobs(tmp_path, jobs) as served:
        token = f"Bearer {served.client.runtime.token}"
        path = f"/v1/files/{blob.hash}?size={blob.size}&{query}"
        status, headers, text = request(served.client, "GET", path, Authorization=token)

    assert status == 200 and headers["content-type"] == kind
    assert headers["x-content-type-options"] == "nosniff"
    assert headers["content-security-policy"].startswith("sandbox;")
    assert headers.get("content-disposition", "").startswith("attachment") == is_saved
    assert len(text) < 20_000 or kind != "image/webp"
