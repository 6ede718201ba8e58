"""Measures what automatic scans cost a dedicated node. Run it with -s to see the numbers."""

import psutil
import pytest

from brokers.messages.follow import budget
from brokers.messages.followed.models import AutoScanQueue, AutoScanSchedule
from tests.messages.auto_scans.site import Site
from tests.support.messages.dead_letters import run_job_inline
from tests.support.rabbitmq.broker_memory import NodeMemory
from tests.support.rabbitmq.own_broker import OwnBroker

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
SCANS = 4


def test_scans_stay_within_the_stated_budget(tmp_path, transactional_db, request):
    node = OwnBroker(tmp_path / "node", config="vm_memory_high_watermark.absolute = 3GB")
    request.addfinalizer(node.stop)
    site = Site(node.start(), "/")
    memory = NodeMemory(site.server, node.folder)
    process, shares = psutil.Process(int(memory.fetch_node()["os_pid"])), []
    for kind, count in ("classic", 100), ("quorum", budget.MAX_QUORUM_MESSAGES), ("classic", budget.MAX_MESSAGES):
        queue = f"{kind}.{count}.dlq"
        site.rule.stored_selection = {"include": [queue]}
        site.rule.save()
        site.declare(queue, count, kind)
        site.poll()
        before = memory.wait_until_steady()
        memory.read_peak()
        cpu_s, pause_s = -sum(process.cpu_times()[:2]), 0
        for _ in range(SCANS):
            AutoScanQueue.objects.update(fingerprint="")
            assert run_job_inline(*site.schedule()).state == "done"
            pause_s += (AutoScanSchedule.objects.get().due_ms - AutoScanQueue.objects.get(queue=queue).held_ms) / 1000
        cpu_s += sum(process.cpu_times()[:2])
        growth = memory.read_peak() - before
        shares.append(cpu_s / pause_s)
        print(f"{queue}: {cpu_s / SCANS:.3f} s CPU per scan, {shares[-1]:.1%} of a core, {growth >> 20} MiB")  # noqa: T201
        assert growth < budget.MAX_MEMORY
    site.connection.close()
    assert max(shares) < 0.03
