"""Fixtures that adjust replay and peek timeouts for the message tests."""

import pytest

from brokers.messages.reading.queues import counts, disk_write


@pytest.fixture(autouse=True)
def quick_starts(request, monkeypatch):
    """Skip waiting for a classic queue to write its messages to disk, unless the test kills a broker."""
    if request.node.get_closest_marker("faults") is None:
        monkeypatch.setattr(disk_write, "IDLE_WITHIN_S", 0.0)


@pytest.fixture(autouse=True)
def patient_peeks(monkeypatch):
    """Allow more time for requeued messages to return, as a quorum queue needs on a busy disk."""
    monkeypatch.setattr(counts, "_BACK_WITHIN_S", 20.0)
