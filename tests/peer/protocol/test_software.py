"""Compatible versions of controllers, and the versions that a job needs."""

import pytest

from meshwit.peer.protocol.package_versions import (
    ControllerVersion,
    describe_mismatch,
    installed_software,
    required_software,
)
from meshwit.plugins.packages import are_compatible, can_run


@pytest.mark.parametrize(
    ("ours", "theirs", "same"),
    [
        ("1.2.3", "1.4.0", True),
        ("1.2.3", "1.2.3", True),
        ("1.2", "2.2", False),
        ("2.0.0", "1.0.0", False),
        ("0.1.0", "0.1.5", True),
        ("0.1", "0.2", False),
        ("0.1.0", "1.1.0", False),
        ("0.0.1", "0.0.1", True),
        ("0.0.1", "0.0.2", False),
        ("", "", True),
        ("", "1.0", False),
        ("1", "10", False),
    ],
)
def test_compatible_up_to_first_nonzero_component(ours, theirs, same):
    assert are_compatible(theirs, ours) is same
    assert are_compatible(ours, theirs) is same


@pytest.mark.parametrize(
    ("version", "wanted", "does"),
    [
        ("1.4.0", "1.2.3", True),
        ("1.2.3", "1.4.0", False),
        ("1.9", "1.10", False),
        ("1.2", "1.2.0", True),
        ("2.0", "1.2", False),
        ("0.1.4", "0.1.5", False),
        ("0.1.5", "0.1.4", True),
        ("", "", True),
        ("1.2rc1", "1.2rc1", True),
    ],
)
def test_older_version_refuses_newer_request(version, wanted, does):
    assert can_run(version, wanted) is does


OWNERS = {
    "type Int": ControllerVersion("meshwit.plugins.variables:Variables", "0.5.0"),
    "type Mesh": ControllerVersion("shapes.solids:Solids", "1.4.0"),
    "MeshCollection": ControllerVersion("shapes.solids:Solids", "1.4.0"),
    "Cut.Apart": ControllerVersion("shapes.cutting:Cutting", "1.4.0"),
    "Text.Upper": ControllerVersion("texts:Texts", "2.0.0"),
}


def test_job_needs_only_packages_it_uses():
    assert required_software(["Int", "Cut.Apart", "unheard of"], OWNERS) == {"meshwit": "0.5.0", "shapes": "1.4.0"}
    assert required_software(["MeshCollection"], OWNERS) == required_software(["Mesh"], OWNERS) == {"shapes": "1.4.0"}
    assert required_software([], OWNERS) == {}


@pytest.mark.parametrize(
    ("wanted", "why"),
    [
        ({}, ""),
        ({"meshwit": "0.5.3", "shapes": "1.0.0"}, ""),
        ({"shapes": "2.0.0"}, "has shapes 1.4.0, the job wants 2.0.0"),
        ({"shapes": "2.0.0", "paint": "1.0", "texts": "2.0"}, "has no paint and has shapes 1.4.0, the job wants 2.0.0"),
        ({"texts": "2.1"}, "has texts 2.0.0, the job wants 2.1"),
    ],
)
def test_incompatible_software_cannot_resume_job(wanted, why):
    assert describe_mismatch(installed_software(OWNERS), wanted, or_newer=True) == why


def test_steps_need_equal_versions_except_meshwit():
    assert describe_mismatch(installed_software(OWNERS), {"meshwit": "7.0", "shapes": "1.4.0"}) == ""
    assert describe_mismatch(installed_software(OWNERS), {"shapes": "1.0.0"}) == "has shapes 1.4.0, the job wants 1.0.0"
