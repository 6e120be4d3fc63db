"""Resources as users write them, and conditions on programs."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.peer.leader.steps.step_settings import StepSettings, call_settings
from meshwit.plugins import Controller, Int, activity
from meshwit.plugins.controller import read_controller
from meshwit.plugins.programs.versions import run_unconfined, unmet_programs, version_in
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import expand_program_names, installed_requirement, undecided_conditions
from meshwit.requirements.resources import Gpu, Resources, device_supply, parse_resources, parse_supply


@pytest.mark.parametrize("named", ["b=2, a", ["a", "b=2"], {"b": 2, "a": 1}])
def test_all_spellings_give_the_same_resources(named):
    taken = parse_resources(2, "1KB", 0, "1KiB", named)
    assert taken == Resources(2, 1000, 0, 1024, (("a", 1), ("b", 2))) == parse_resources(**taken.keywords())


@pytest.mark.parametrize(
    "options",
    [{"gpus": 0.5}, {"gpus": -1}, {"gpu_memory": "much"}, {"memory": float("nan")}]
    + [{"resources": each} for each in ("a=", "a=-1", "a=1.5", "a,a", "a or b", "gpu=1", "=1", "gpu.memory=1GB")],
)
def test_invalid_resources_are_refused(options):
    with pytest.raises(ValueError, match=r"whole number|size|resource"):
        parse_resources(**options)


def test_an_activity_declares_resources():
    class Solver(Controller):
        @activity(gpus=2, resources={"licence": 1})
        def Solve(self, x: Int) -> Int:
            return x

    settings = call_settings(read_controller(Solver())[0][0], StepSettings())
    assert settings.resources == Resources(gpus=2, named=(("licence", 1),))
    assert str(settings.requires) == "resource.licence >= 1 and resource.gpu >= 2"


@pytest.mark.parametrize(
    ("visible", "declared", "gpus"),
    [
        (None, "", {"0": 8, "1": 24}),
        ("1", "", {"1": 24}),
        ("", "gpu=2", {}),
        ("-1", "", {}),
        ("GPU-ab", "", {"GPU-ab": 8}),
        (None, "gpu=0", {}),
        (None, "gpu=1,gpu.memory=4B", {"0": 4}),
    ],
)
def test_only_permitted_gpus_are_offered(monkeypatch, visible, declared, gpus):
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    if visible is not None:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    assert device_supply(parse_supply(declared), [Gpu("small", 8), Gpu("large", 24)]).gpus == gpus


def test_short_forms_name_capabilities_or_programs():
    text = "g++>=12 and jq and rack >= 2 and memory > 1 and site == 'x' and not battery"
    assert str(expand_program_names(parse_requirement(text), {"rack"}.__contains__)) == (
        "program.g++ >= 12 and program.jq and rack >= 2 and memory > 1 and site == 'x' and not battery"
    )
    assert [*map(installed_requirement, ("7z", "./run", "a or b", ""))] == ["program.7z", "", "", ""]


@given(
    st.recursive(
        st.sampled_from(["a", "b", "program.x", "program.y >= 2"]),
        lambda inner: (
            st.builds("({} {} {})".format, inner, st.sampled_from(["and", "or"]), inner) | inner.map("not {}".format)
        ),
        max_leaves=8,
    ),
    st.dictionaries(st.sampled_from(["program.x", "program.y"]), st.sampled_from(["1.0", "2.1"])),
)
def test_split_matching_equals_full_matching(text, programs):
    whole, advertised = parse_requirement(text), {"programs": True, "a": True}
    rest = undecided_conditions(whole, advertised)
    assert (rest is not None and parse_requirement(str(rest)).met_by(programs)) == whole.met_by(advertised | programs)


@pytest.mark.parametrize(
    ("output", "version"),
    [
        ("coder version 5.1.6-0+deb12u1 Copyright 2000\nbuilt with cc 12.2", "5.1.6"),
        ("coder version n7.0", "7.0"),
        ("cc (Debian 12.2.0-14) 12.2.0", "12.2.0"),
        ("\nThis is Version 2.20\n", "2.20"),
        ("v20.1.0", "20.1.0"),
        ("tool-1.6", "1.6"),
        ("Some tool 20221122", "20221122"),
        ("usage: tool FILE", ""),
    ],
)
def test_versions_are_found_in_the_usual_banners(output, version):
    assert version_in(output) == version


@pytest.mark.processes
@pytest.mark.skipif(os.name == "nt", reason="uses a shell script")
def test_attack_version_probe_needs_permission(tmp_path):
    tool, log = tmp_path / "tool", tmp_path / "tool.log"
    script = '#!/bin/sh\necho "$1" >> "$0.log"\n[ "$1" = -version ] && echo tool '
    tool.write_text(script + "4.2")
    tool.chmod(0o755)

    def unmet(text, run=run_unconfined):
        return unmet_programs(text, str(tmp_path), run)

    assert (unmet("program.tool"), unmet("program.other")) == ("", "lacks the program other")
    assert "only for its owner" in unmet("program.tool >= 4", None)
    assert not log.exists()
    assert unmet("program.tool >= 4") == ""
    assert "has the program tool '4.2'" in unmet("program.tool >= 5")
    assert log.read_text().split() == ["--version", "-version"], "the answer is cached"
    tool.write_text(script + "5.0.1")
    assert unmet("program.tool >= 5") == ""
