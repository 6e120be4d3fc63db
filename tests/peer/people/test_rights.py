"""Each refusal of the rights table, against real peers. A device that skips its own check is refused by the others."""

import pytest

from meshwit.client.device.leaving import leave_mesh
from meshwit.client.errors import CommandError
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_control import cancel_job, pause_job, resume_job
from meshwit.peer.control.peer_options import UpError
from meshwit.peer.control.views import PersonChange
from meshwit.peer.people.sponsors import group_devices
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.protocol.replication import LeaderNotice, Term
from meshwit.peer.trust.certificates import issue
from tests.peer.people.studio import OPTIONS, SLEEPS, roles_at, second_device, studio, submit, submit_with, view_when

pytestmark = pytest.mark.processes


def test_only_admins_invite_change_and_remove(in_lab):
    async def test(lab):
        den, *others = await studio(lab, lap="member", pad="guest", tv="viewer")
        expected = {"DEN": "admin", "LAP": "member", "PAD": "guest", "TV": "viewer"}
        for device in others:
            assert roles_at(device) == expected
            peer, people = device.peer, device.peer.parts.people
            for request in (
                peer.invite("code", 1),
                peer.invite("token", 1, role="viewer"),
                peer.approve("new"),
                peer.expel("den"),
                people.remove("DEN"),
                people.change(PersonChange(device.name, "admin")),
                people.change(PersonChange(device.name, weight=9)),
            ):
                with pytest.raises(PeerError, match="may not invite, change or remove"):
                    await request
        for device in others[1:]:
            with pytest.raises(PeerError, match="may not add devices"):
                await device.peer.invite("code", 1, True)

        people = den.peer.parts.people
        for request, message in (
            (people.change(PersonChange("DEN", "member")), "cannot demote yourself"),
            (people.remove("DEN"), "cannot remove yourself"),
            (den.peer.leave(), "last admin"),
            (people.change(PersonChange("LAP", weight=float("nan"))), "a weight is between"),
            (people.change(PersonChange("nobody", "guest")), "nobody is named"),
        ):
            with pytest.raises(PeerError, match=message):
                await request
        await people.change(PersonChange("LAP", "admin"))
        await lab.until(lambda: all(roles_at(each)["LAP"] == "admin" for each in others), "the change is everywhere")
        await den.peer.leave()
        await den.ended()
        with pytest.raises(PeerError, match="last admin"):
            await others[0].peer.leave()
        await others[0].down()
        with pytest.raises(CommandError, match="last admin"):
            leave_mesh(lambda _: None, others[0].home)

    in_lab(test)


def test_attack_a_member_skips_its_own_checks(in_lab):
    async def test(lab):
        den, lap, pad = await studio(lab, lap="member", pad="guest")
        parts = lap.peer.parts
        await parts.people.assign([lap.id], MeshRole.ADMIN)
        await lab.until(lambda: list(den.peer.parts.bulletin.replica.records("role")), "the change arrives")
        assert roles_at(den)["LAP"] == "member"

        token = parts.admissions.new_token(1.0, [("127.0.0.1", den.port)], role=MeshRole.ADMIN)
        with pytest.raises(UpError, match="a member may not invite"):
            await lab.device("new").up(invite=token)

        parts.keeper.expel(den.id, parts.contact.chains())
        await lab.until(lambda: pad.peer.parts.keeper._refused, "the expulsion arrives")
        assert den.runs and not pad.peer.parts.keeper.is_expelled(den.id)

    in_lab(test)


@pytest.mark.long
def test_a_person_is_changed_and_removed_with_all_devices(in_lab):
    async def test(lab):
        den, lap, old = await studio(lab, lap="member", old=None)
        attic = await second_device(lab, lap, "attic")
        assert (attic.peer.parts.people.role, old.peer.parts.people.role) == (MeshRole.MEMBER, MeshRole.TRUSTED)
        attic_id = attic.id
        await attic.down()
        await den.peer.parts.people.change(PersonChange("LAP", "guest", 0.5, 4))
        await lab.until(lambda: roles_at(old)["LAP"] == "guest", "the change arrives")
        for device in (den, lap, old):
            await device.down()
        await old.up()
        assert old.peer.parts.policy.person_of(attic_id)[1:] == ("LAP", 0.5, 4)
        await attic.up()
        await lab.until(lambda: attic.peer.parts.people.role is MeshRole.GUEST, "it learns of it without the author")

        await lap.up()
        await lab.until(lambda: {attic_id, lap.id} <= old.linked(), "both are linked")
        await old.peer.parts.people.remove("LAP")
        assert all(["expelled" in str(await each.ended()) for each in (lap, attic)])
        assert roles_at(old) == {"DEN": "admin", "OLD": "trusted"}

    in_lab(test)


@pytest.mark.parametrize("way", ["code", "approval", "approval elsewhere"])
@pytest.mark.sample(1)
def test_joining_asks_for_a_name_and_grants_the_role(in_lab, way):
    async def test(lab):
        den, old = await studio(lab, old=None)
        new = lab.device("new")
        new.owner.name = "Night shift"
        new.start(old if way == "approval elsewhere" else den, **OPTIONS)
        if way == "code":
            new.owner.typed.put_nowait((await den.peer.invite("code", 1.0, role="viewer")).text)
        else:
            await lab.until(lambda: den.peer.mesh().pending, "it waits")
            await den.peer.approve("new", role="viewer")
        await new.until_up()
        await lab.until(lambda: all(roles_at(each).get("Night-shift") == "viewer" for each in lab.devices), "it joins")

    in_lab(test)


@pytest.mark.long
@pytest.mark.main_path
def test_rights_to_a_job_follow_its_owner(in_lab):
    async def test(lab):
        den, lap, desk, pad, tv = await studio(lab, lap="member", desk="member", pad="guest", tv="viewer")
        attic = await second_device(lab, lap, "attic")
        job = (await submit(lap, standbys=16)).id
        view = await view_when(tv, job, lambda view: len(view.standbys) >= 3)
        assert set(view.standbys) == {"den", "desk", "attic"}
        for device in (desk, pad, tv):
            for command in ("pause", "resume", "cancel"):
                with pytest.raises(PeerError, match=f"only the owner of lap.* may {command} it"):
                    await device.peer.parts.jobs._remote_jobs._queries.steer(lap.id, job, command)

        guest = pad.peer.parts.jobs
        guest.engine.services.say(lap.id, LeaderNotice(job, Term(99, 0, pad.id)))
        assert not await guest._remote_jobs.jobs() and not pad.messages_of("job-started")
        assert lap.peer.parts.jobs.known_jobs.leader(job) == lap.id
        with pytest.raises(PeerError, match="guest may not see"):
            await guest._remote_jobs.explain(lap.id, job, None)
        with pytest.raises(PeerError):
            await guest.attach(job, lambda _: None)

        await pause_job(attic.peer.parts.jobs, job)
        await view_when(tv, job, lambda view: view.state == "paused")
        await resume_job(den.peer.parts.jobs, job, None)
        await view_when(tv, job, lambda view: view.state == "running")

        for member in (den, attic, lap):
            await member.down()
        await lab.until(lambda: desk.peer.parts.jobs.leads_any, "another member takes over")
        with pytest.raises(PeerError, match="only the owner of lap"):
            await cancel_job(desk.peer.parts.jobs, job)

    in_lab(test)


@pytest.mark.long
def test_attack_a_viewer_submits_a_job(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        await lab.until(lambda: den.id in lap.peer.parts.jobs.engine.leader_service.workers, "it has a worker")
        elsewhere = SLEEPS.replace("count))", """count), ProcessingOptions(Requires: "peer == 'den'"))""")
        running = await submit(lap, text=elsewhere)
        await view_when(lap, running.id, lambda view: view.done)
        await den.peer.parts.people.change(PersonChange("LAP", "viewer"))
        await lab.until(lambda: roles_at(lap)["LAP"] == "viewer", "the change arrives")
        with pytest.raises(PeerError, match="a viewer may not submit"):
            await submit(lap)
        lap.peer.parts.policy.run_refusal = lambda _: ""
        for job in (running, await submit(lap, text=elsewhere)):
            outcome = await job.outcome()
            assert outcome.state is JobState.FAILED and "a viewer may not submit" in outcome.error.message

    in_lab(test)


def test_remove_person_with_many_cluster_nodes(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        keeper = lap.peer.parts.keeper
        for number in range(700):
            expired = issue(keeper.signer, keeper.mesh, number.to_bytes(32), f"node-{number}", 1, 2)
            den.peer.parts.policy.meet(expired.id, (*keeper.membership.chain, expired))
        await den.peer.parts.people.remove("LAP")
        assert "expelled" in str(await lap.ended())

    in_lab(test)


@pytest.mark.parametrize("admitter", [0, 1])
@pytest.mark.sample(1)
def test_invitees_share_sponsor_quota_and_removal(in_lab, admitter):
    async def test(lab):
        den, lap = devices = await studio(lab, lap="member")
        token = lap.peer.parts.admissions.new_token(1.0, [("127.0.0.1", devices[admitter].port)], own=True)
        other = await lab.device("other").up(invite=token, person="OTHER", **OPTIONS)
        parts = den.peer.parts
        await lab.until(lambda: other.id in parts.persons.owners() and other.id in den.linked(), "it names an owner")
        await lab.until(lambda: roles_at(den).keys() == {"DEN", "LAP"}, "it counts as the member's")
        assert not other.peer.parts.is_own(lap.id)
        job = (await submit_with(lap, 0, every="day")).id
        await view_when(den, job, lambda view: view.state == "scheduled")

        assert (await parts.people.remove("LAP")).startswith("LAP is removed, with lap, other;")
        assert all(["expelled" in str(await each.ended()) for each in (lap, other)])
        assert (await view_when(den, job)).state == "cancelled"
        await lab.until(lambda: not parts.jobs.scheduled.timetable.pending, "its files are released")

    in_lab(test)


def test_sponsor_chain_stops_at_admin_invitation():
    owners = {"a": "A", "b": "B", "b2": "B", "node": "B", "c": "C", "d": "D", "d2": "D"}
    groups = group_devices(owners, {"b": "a", "b2": "b", "c": "b2", "d2": "a"}, {"node"})
    assert groups == {"A": ["a", "b", "b2", "node", "c"], "D": ["d", "d2"]}
