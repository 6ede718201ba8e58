"""Prints the probe's diagnosis of a slow disk, a memory alarm and a node failure.

`python -m benchmarks.probe_faults` starts two nodes from Debian's rabbitmq-server, and takes two minutes. `strace`
simulates the slow disk by delaying each sync on the first node.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.core.management import call_command

from benchmarks.apart import set_up_django, working_folder
from benchmarks.probe_agreement import compare_clients
from tests.support.local_cluster import LocalCluster

DELAY_MS = 200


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


def _print_diagnosis(title: str, row: Any, queue_type: str) -> None:
    from brokers.clock import now_ms
    from brokers.probe.services import ProbeSettings, probe_broker
    from dashboard.accounts.audit import get_command_line_actor
    from dashboard.queries.probe.page import build_latest_probe_diagrams

    probe_broker(row, ProbeSettings("/", queue_type))
    print(f"{title}, {queue_type} queue")
    for shown in build_latest_probe_diagrams(get_command_line_actor().rights, row, now_ms()):
        print(f"  {shown.address}: {shown.result_badge[1]} ({shown.took})", flush=True)
        for step in shown.steps:
            if step.because:
                print(f"    {step.title} {step.took}: {step.because} {step.remedy}")


def _run_faults(cluster: LocalCluster) -> None:
    from brokers.probe.services import ProbeSettings, probe_broker
    from brokers.registry.connections import get_amqp_address
    from tests.support.collected import wait_until
    from tests.support.letters import register_test_broker

    broker = cluster.start(2)
    row = register_test_broker(broker)
    wait_until(
        lambda: [result.failed for result in probe_broker(row, ProbeSettings("/", "classic"))] == ["", ""],
        90,
        "both nodes",
    )
    for queue_type in ("classic", "quorum") * 7:
        probe_broker(row, ProbeSettings("/", queue_type))
    _print_diagnosis("Healthy", row, "quorum")
    with _slow_disk(cluster):
        for queue_type in ("classic", "quorum"):
            _print_diagnosis(f"Each sync of node 1 takes {DELAY_MS} ms", row, queue_type)
        compare_clients(broker, get_amqp_address(row, "/", cluster.nodes[0].node), "classic", 30)
    cluster.ctl("set_vm_memory_high_watermark", "0")
    time.sleep(2)
    _print_diagnosis("Memory alarm", row, "classic")
    cluster.ctl("set_vm_memory_high_watermark", "0.6")
    cluster.kill(2)
    time.sleep(3)
    _print_diagnosis("Node 2 killed", row, "classic")


def main() -> None:
    with working_folder("warren-probe-") as folder:
        set_up_django(folder, "ERROR")
        call_command("migrate", verbosity=0)
        cluster = LocalCluster(folder / "cluster")
        try:
            _run_faults(cluster)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
