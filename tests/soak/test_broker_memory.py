"""Reads long queues on a node with 400 MB of headroom. The kernel and the broker's log show what that cost."""

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import pairwise
from urllib.parse import quote

import pytest
from django.db import connections

from brokers.core.clock import now_ms
from brokers.messages.files.export import export_messages
from brokers.messages.files.spool import Spool
from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, MessageSelection, ReplaySpec, Target
from brokers.messages.models import MemoryReservation
from brokers.messages.reading.consuming.memory_budget import ARCHIVE_ADVICE, REORDERED
from brokers.messages.reading.queues.facts import fetch_queue_record
from tests.soak.size import choose_size
from tests.support.messages.dead_letters import register_test_broker, replay
from tests.support.messages.scans import scan_queue
from tests.support.rabbitmq.broker_memory import NodeMemory, consume_positions, fill_queue
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif("PYTEST_XDIST_WORKER" in os.environ, reason="See the release stage `memory`."),
    pytest.mark.timeout(choose_size(1100, full=7200)),
    pytest.mark.django_db(transaction=True),
]

HEADROOM = 400_000_000
# The body sizes in each queue. In `mixed`, a run of large messages follows small ones.
QUEUES = {
    "small": [512] * 300_000,
    "large": choose_size([256 << 10] * 3_000, full=[16 << 10] * 300_000),
    "mixed": [512] * 1_500 + [512 << 10] * 1_200 + [512] * 50_000,
}
NO_MATCH = {"select": MessageSelection(text="no such text"), "target": Target("queue", queue="work")}
DRAINED, ARCHIVED = 1_500, choose_size(50_000, full=200_000)


# Each read returns how far it got, and what Warren reported.


def scan(row, vhost, queue):
    found = scan_queue(row, vhost, queue)
    assert found.limit_reason
    return found.count, found.limit_reason


def dry_run(row, vhost, queue):
    found = dry_run_replay(row, ReplaySpec(vhost, queue, **NO_MATCH))
    return found.examined, found.stopped_early


def export(row, vhost, queue):
    with Spool() as spool:
        report = export_messages(row, vhost, queue, 1_000_000, spool, "maya")
    assert report.fewer
    return report.read, report.fewer


def filtered_replay(row, vhost, queue):
    job = replay(row, vhost, queue, **NO_MATCH)
    assert (job.state, ARCHIVE_ADVICE in job.detail) == ("failed", True), job.detail
    return int(job.detail.split("after reading ")[1].split()[0].replace(",", "")), job.detail


def different_reads(row, vhost, queue):
    return {"small": scan, "large": export, "mixed": filtered_replay}[queue](row, vhost, queue)


def archive(row, vhost, queue):
    job = replay(row, vhost, queue, kind=ArchiveSpec, first=ARCHIVED)
    assert (job.state, job.counts["to_inbox"]) == ("done", ARCHIVED), job.detail
    return ARCHIVED, job.detail


def delete(row, vhost, queue):
    job = replay(row, vhost, queue, kind=DeleteSpec, first=DRAINED)
    assert (job.state, job.counts["deleted"]) == ("done", DRAINED), job.detail
    return DRAINED, job.detail


def run_in_thread(read, row, vhost, queue):
    try:
        return read(row, vhost, queue)
    finally:
        connections.close_all()


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_no_read_raises_the_memory_alarm(own_broker, kind, record_property):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    broker.api("PUT", "cluster-name", {"name": "memory"})
    if kind == "quorum" and broker.version >= "4":
        policy = {"pattern": ".*", "definition": {"delivery-limit": -1}}
        broker.api("PUT", f"policies/{quote(vhost, safe='')}/unlimited", policy)
    for queue, sizes in (QUEUES | {"work": [10]}).items():
        fill_queue(broker, vhost, queue, kind, sizes)
    # Otherwise, reads would reuse the memory that publishing has left allocated.
    own_broker.stop()
    broker = own_broker.start()
    row, memory = register_test_broker(broker), NodeMemory(broker, own_broker.folder)

    def is_at_rest():
        ready = all(fetch_queue_record(row, vhost, queue).messages_ready == len(QUEUES[queue]) for queue in QUEUES)
        return ready and not MemoryReservation.objects.filter(claimed_until_ms__gt=now_ms()).exists()

    wait_until(is_at_rest, 180, "the queues have recovered")
    base = memory.wait_until_steady()
    memory.set_limit(base + HEADROOM)

    reordered, furthest = set(), {}

    def measure(read, *queues):
        memory.read_peak()
        with ThreadPoolExecutor() as threads:
            counts, reports = zip(*threads.map(partial(run_in_thread, read, row, vhost), queues), strict=True)
        reordered.update(queue for queue, report in zip(queues, reports, strict=True) if REORDERED in report)
        furthest.update(
            {queue: max(count, furthest.get(queue, 0)) for queue, count in zip(queues, counts, strict=True)}
        )
        peak, name = memory.read_peak(), f"{broker.version} {kind} {read.__name__} {'+'.join(queues)}"
        result = f"read {counts}, peak {peak // 10**6} MB ({(peak - base) // 10**6:+})"
        record_property(name, result)
        print(f"{name}: {result}")
        assert (memory.count_alarms(), peak < base + HEADROOM, min(counts) > 0) == (0, True, True), (name, result)

    measure(filtered_replay, *QUEUES)
    for queue in reversed(QUEUES):
        wait_until(is_at_rest, 120, "all messages are ready again")
        for read in (scan, dry_run, export, filtered_replay):
            measure(read, queue)
    wait_until(is_at_rest, 120, "all messages are ready again")

    print(f"Reported as reordered: {sorted(reordered)}")
    assert reordered <= ({"large", "mixed"} if kind == "quorum" else set())
    memory.set_limit(base + 10 * HEADROOM)
    for queue in QUEUES.keys() - reordered:
        positions = consume_positions(broker, vhost, queue, furthest[queue] + 100)
        jumps = [(before, after) for before, after in pairwise([-1, *positions]) if after != before + 1]
        assert (len(positions), jumps[:20]) == (furthest[queue] + 100, []), f"{queue}: {jumps[:20]}"

    base = memory.wait_until_steady()
    memory.set_limit(base + HEADROOM)
    measure(different_reads, *QUEUES)
    measure(delete, *QUEUES)
    measure(archive, "small")
