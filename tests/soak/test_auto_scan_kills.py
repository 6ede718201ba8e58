"""Automatic scans lose and reorder nothing, even if their worker is killed while it holds the messages."""

import multiprocessing
import os
import random
import signal
import time
from collections import Counter

import pytest
from django.db import connections

from brokers.core.by_broker import clear_broker_caches
from brokers.jobs.models import Job
from brokers.messages.follow.scheduler import RETRY_MS
from brokers.messages.followed.models import AutoScanQueue
from brokers.messages.models import ArchivedMessage, QueueHold
from tests.messages.auto_scans.site import Site
from tests.soak.size import choose_size
from tests.support.messages.dead_letters import run_job_inline

CYCLES = choose_size(40, full=200)
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]


def run_and_kill(site: Site, job: Job, delay_s: float) -> bool:
    """Run a job in another process and kill it. Return whether the broker had messages out with it just before."""
    queue = job.params["queue"]
    # The child must share no socket with this process.
    clear_broker_caches()
    connections.close_all()
    worker = multiprocessing.get_context("fork").Process(target=run_job_inline, args=(job,))
    worker.start()
    try:
        while not site.count(queue)[1]:
            if not worker.is_alive():
                return False
        time.sleep(delay_s)
        # Freeze the worker, to see what it holds. New messages arrive in the meantime.
        os.kill(worker.pid, signal.SIGSTOP)
        was_holding = site.count(queue)[0] < site.published[queue]
        site.publish(queue, 2)
    finally:
        worker.kill()
        worker.join()
    return was_holding and worker.exitcode == -signal.SIGKILL


def test_killed_automatic_scans_lose_and_reorder_nothing(broker, vhost, transactional_db):
    site, chance, kills, scans = Site(broker, vhost), random.Random(55), Counter(), Counter()
    for kind in "classic", "quorum":
        site.declare(f"{kind}.short.dlq", 40, kind)
        # More than a manual scan reads on one channel, and more than a quorum queue's default prefetch.
        site.declare(f"{kind}.long.dlq", 2200, kind)

    def has_enough() -> bool:
        return min(kills["classic"], kills["quorum"], *(scans[queue] for queue in site.published)) >= CYCLES // 20

    # On a busy machine, more kills come too early or too late.
    for cycle in range(5 * CYCLES):
        if cycle >= CYCLES and has_enough():
            break
        if cycle % 20 == 0:
            site.poll()
        # Every queue has changed. Don't wait for the statistics to show that.
        AutoScanQueue.objects.update(fingerprint="")
        (job,) = site.schedule(RETRY_MS)
        queue = job.params["queue"]
        if cycle % 3 == 0:
            kills[queue.split(".")[0]] += run_and_kill(site, job, chance.choice((0, 0, 0.002, 0.01, 0.03, 0.08)))
            site.wait_until_ready(queue)
            for model in Job, QueueHold, AutoScanQueue:
                model.objects.update(claimed_until_ms=0)
            job.refresh_from_db()
            if job.is_live:
                run_job_inline(job)
        else:
            assert run_job_inline(job).state == "done", AutoScanQueue.objects.get(queue=queue).reason
            assert site.count_scanned(queue) == site.published[queue]
            scans[queue] += 1
        site.publish(queue, chance.randint(1, 5))
        site.wait_until_ready(queue)
    for queue in site.published:
        site.assert_intact(queue)
    print(f"RabbitMQ {broker.version}: {scans.total()} complete scans, killed while holding: {dict(kills)}")
    assert has_enough()
    assert not ArchivedMessage.objects.exists()
    assert broker.api("GET", f"policies/{vhost}") == []
    site.connection.close()
