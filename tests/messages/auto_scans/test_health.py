"""Health checks don't mistake automatic scans for a failing consumer."""

import time

import pytest

from brokers.core import clock
from brokers.messages.follow import read, scheduler
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.claims import PollType, claim_poll
from tests.messages.auto_scans.site import Site
from tests.support.messages.dead_letters import run_job_inline
from tests.support.warren.polls import fetch_and_store

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def test_slow_scans_of_a_growing_queue_are_neither_failing_nor_stalled(any_broker, site: Site, monkeypatch):
    site.declare("a.dlq", 30)
    site.declare("work", **{"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "a.dlq"})
    site.poll()
    slot = site.broker.objects_seen.get(kind="queue", vhost=site.vhost, name="a.dlq").slot
    receive, seen = read._Read._receive, []

    def keep_polling(seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            site.publish("work", 2)
            if claim := claim_poll(site.broker.pk, clock.now_ms(), PollType.METRICS):
                fetch_and_store(site.broker.pk, claim.token)
                table = get_latest_snapshot(site.broker.pk).table(Kind.QUEUE)
                seen.append([table.get_value(slot, name) for name in ("consumers", "failure_state", "consumer_state")])
            time.sleep(0.5)

    monkeypatch.setattr(read._Read, "_receive", lambda *arguments: (receive(*arguments), keep_polling(8)))
    for _ in range(6):
        assert run_job_inline(*site.schedule(scheduler.UNCHANGED_MS)).state == "done"
        keep_polling(scheduler.CHANGED_MS / 1000)
    consumers, failures, states = zip(*seen, strict=True)
    assert 1 in consumers
    assert not any(state > 0 for state in failures), seen
    assert ConsumerState.STALLED not in states, seen
