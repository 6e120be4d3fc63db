"""The hint for an error costs the same in a long script as in a short one."""

import cProfile

import pytest

from meshwit.lang.check.checker import find_diagnostics
from meshwit.plugins.discovery import installed


def calls(text):
    offer = installed().offer
    with cProfile.Profile() as profile:
        find_diagnostics(text, offer)
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("fault", ["Trace(unknown);", "unknown{} = 1;"])
@pytest.mark.parametrize("apart", [False, True])
def test_errors_do_not_rescan_source(fault, apart):
    def cost(lines):
        sound = "Job:Main() {" + "".join(f"Int:v{n} = 1;\n" for n in range(lines))
        faults = "".join(f"}} Job:Other{n}() {{" * apart + fault.format(n) for n in range(200))
        return calls(sound + faults + "}") - calls(sound + "}")

    assert cost(4000) - cost(1000) < 10 * 3000
