"""Checks the probe's diagnosis of a slow disk, a memory alarm and a node failure.

`strace` simulates the slow disk by delaying each sync.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from brokers.cluster.probe.services import ProbeSettings, probe_broker
from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.cluster.queries.probe.page import ProbeRunDiagram, build_latest_probe_diagrams
from tests.soak.size import SOAK_MARKS
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.waiting import wait_until

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True), pytest.mark.faults]

DELAY_MS = 500


@contextmanager
def _slow_disk(cluster: LocalCluster) -> Iterator[None]:
    pid, syncs = cluster.ctl("eval", "list_to_integer(os:getpid()).").strip(), "fsync,fdatasync"
    delay = ["-e", f"trace={syncs}", "-e", f"inject={syncs}:delay_exit={DELAY_MS * 1000}"]
    command = ["strace", "-f", "-p", pid, "-o", str(cluster.folder / "syncs"), *delay]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert "attached" in (line := tracer.stderr.readline()), line
            yield
        finally:
            tracer.terminate()


def _run_probe(row: Broker, queue_type: str = "classic") -> list[ProbeRunDiagram]:
    probe_broker(row, ProbeSettings("/", queue_type))
    diagrams = build_latest_probe_diagrams(get_command_line_actor().rights, row, now_ms())
    for diagram in diagrams:
        print(f"{diagram.address}, {queue_type}: {diagram.result_badge[1]} ({diagram.took})")
        for step in diagram.steps:
            if step.because:
                print(f"    {step.title} {step.took}: {step.because} {step.remedy}")
    return diagrams


def _wait_for_failed_steps(row: Broker, expected: list[str]) -> None:
    """Probe until the nodes fail at these steps, in any order. An empty string means that a node passes."""

    def list_failed_steps() -> list[str]:
        return ["".join(step.title for step in diagram.steps if step.failed) for diagram in _run_probe(row)]

    wait_until(lambda: sorted(list_failed_steps()) == sorted(expected), 90, f"the failed steps are {expected}")


@pytest.mark.skipif(shutil.which("strace") is None, reason=f"{UNAVAILABLE}strace is not installed.")
def test_probe_reports_a_slow_disk(local_cluster: LocalCluster) -> None:
    row = register_test_broker(local_cluster.start(1))
    _wait_for_failed_steps(row, [""])
    for _ in range(7):
        _run_probe(row, "quorum")
    with _slow_disk(local_cluster):
        (diagram,) = _run_probe(row, "quorum")
    assert "disk" in {step.title: step.because for step in diagram.steps if step.slow}["Confirm"]


def test_probe_reports_a_memory_alarm_and_a_killed_node(local_cluster: LocalCluster) -> None:
    row = register_test_broker(local_cluster.start(2))
    _wait_for_failed_steps(row, ["", ""])
    local_cluster.ctl("set_vm_memory_high_watermark", "0")
    _wait_for_failed_steps(row, ["Confirm", "Confirm"])
    assert all("memory" in diagram.steps[-1].because for diagram in _run_probe(row))
    local_cluster.ctl("set_vm_memory_high_watermark", "0.6")
    _wait_for_failed_steps(row, ["", ""])
    local_cluster.kill(2)
    _wait_for_failed_steps(row, ["", "Connect"])
