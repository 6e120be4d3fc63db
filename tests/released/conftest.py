"""Released code for all tests of this folder, unpacked once."""

from pathlib import Path

import pytest

from tests.released.releases import Release, releases


@pytest.fixture(scope="session", params=releases(), ids=lambda release: release.name)
def released(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder with the code of each release."""
    release: Release = request.param
    return release.unpack(tmp_path_factory.mktemp("released") / release.name)
