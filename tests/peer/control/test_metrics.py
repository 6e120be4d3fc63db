"""Figures for Prometheus: known ones only, whatever the names of devices and jobs are."""

import re

from meshwit.peer.control.metrics import format_metrics
from meshwit.peer.control.views import JobView
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.fake_peer import DEN, OTTER, OTTO

SAMPLE = re.compile(r'meshwit_\w+\{(\w+="(\\.|[^"\\\n])*",?)+\} -?[0-9.e+-]+')


def test_metrics_have_device_and_job_labels():
    strange = 'a"b\\c\nd'
    job = JobView(id="a1", name=strange, done=3, total=8, remaining_s=4.5)
    lines = format_metrics([DEN, OTTER, OTTO], [job, JobView(id="a2", state="completed")]).splitlines()

    samples = [line for line in lines if not line.startswith("#")]
    assert all(SAMPLE.fullmatch(line) for line in samples)
    assert 'meshwit_peers{state="alive"} 2' in samples and 'meshwit_peers{state="dead"} 1' in samples
    assert 'meshwit_battery_ratio{peer="otter"} 0.8' in samples
    assert not any("battery" in line and "den" in line for line in samples)
    assert 'meshwit_jobs{state="running"} 1' in samples
    assert r'meshwit_job_items_done{job="a1",job_id="a1",name="a\"b\\c\nd"} 3' in samples


def test_command_fetches_metrics(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")) as served:
        assert 'meshwit_job_items{job="a1b2c3",job_id="a1b2c3",name="Main"} 8' in served.client.metrics().splitlines()
