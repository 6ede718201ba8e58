"""When a replay leaves its classic queue alone. test_crash_loss.py checks the effect on a real broker."""

import pytest

from brokers.messages.reading.queues import disk_write
from brokers.rabbitmq.management.structs import Queue

IDLE = Queue(type="classic", idle_since="earlier", messages_ready=1000)
BUSY = Queue(type="classic")


@pytest.mark.parametrize(
    ("before", "later", "arrivals", "rate", "expected"),
    [
        pytest.param(IDLE, IDLE, [], 10, [], id="old backlog"),
        pytest.param(IDLE, IDLE, [3, 4], 10, range(6, 18), id="burst"),
        pytest.param(IDLE, BUSY, [3, 4], 10, range(6, 36), id="never idle"),
        pytest.param(IDLE, IDLE, range(50), 10, [], id="steady arrivals"),
        pytest.param(IDLE, IDLE, [3, 18], 10, [*range(5, 17), *range(30, 42)], id="progress between waits"),
        pytest.param(BUSY, IDLE, [], 10, range(1, 13), id="new backlog with stale statistics"),
        pytest.param(BUSY, Queue(idle_since="now", consumers=1), [], 10, [], id="new backlog is written"),
        pytest.param(BUSY, BUSY, [], 500, [], id="short replay"),
    ],
)
def test_seconds_in_which_a_replay_waits(clock, monkeypatch, before, later, arrivals, rate, expected):
    monkeypatch.setattr(disk_write, "IDLE_WITHIN_S", 30.0)
    level = 1000
    handled = 0
    wait = disk_write.SourceWriteWait(disk_write.DiskWriteWait(before, level, lambda: later), 1000, lambda: level)
    waited = []
    for second in range(50):
        level += second in arrivals
        if wait.is_waiting(handled, rate):
            waited.append(second)
        else:
            handled += rate
        clock.advance(1)
    assert waited == list(expected)
