"""What `meshwit install` may learn and hold back on the devices of other people."""

import pytest

from meshwit.peer.control.api import InstallingError
from meshwit.peer.jobs.installation.install_holds import InstallHolds
from meshwit.peer.jobs.installation.messages import PackageQuery
from meshwit.peer.jobs.installation.package_surveys import PackageSurveys
from tests.peer.people.studio import second_device, studio, submit

pytestmark = pytest.mark.processes


def test_attack_holding_and_listing_the_jobs_of_other_people(in_lab):
    async def test(lab):
        den, pad = await studio(lab, pad="guest")
        lap = await second_device(lab, den, "lap")
        await lab.until(lambda: den.peer.parts.jobs.engine.mesh.is_own(lap.id), "den knows its owner's device")
        job = (await submit(den, 5, 600.0)).id

        async def survey(device, hold):
            await lab.until(lambda: device.peer.parts.jobs.engine.services.calls.can_call(den.id), "they are linked")
            reports = await PackageSurveys(device.peer.parts.jobs).survey(PackageQuery(["meshwit"], hold))
            return [(each.id, each.label) for each in reports[den.id].jobs]

        assert await survey(pad, True) == [("", "")]
        second = (await submit(den, 1, 600.0)).id
        assert set(await survey(lap, True)) == {(job, "Sleeps"), (second, "Sleeps")}
        await survey(pad, False)
        with pytest.raises(InstallingError):
            await submit(den, 1, 0.0)
        await survey(lap, False)
        await submit(den, 1, 0.0)

    in_lab(test)


def test_a_hold_outlasts_a_restart_but_not_its_time(tmp_path):
    InstallHolds(tmp_path).set_held(["lab"], True)
    InstallHolds(tmp_path).check(["other"])
    with pytest.raises(InstallingError):
        InstallHolds(tmp_path).check(["other", "lab"])
    for content in ('{"lab": 1.0}', '{"lab": 1e12}', "{"):
        (tmp_path / "installing.json").write_text(content)
        InstallHolds(tmp_path).check(["lab"])
