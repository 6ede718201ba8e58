"""Replays here begin at once, save in tests that kill a broker."""

import pytest

from brokers.messages import look
from brokers.messages.replay import queue_pass


@pytest.fixture(autouse=True)
def quick_starts(request, monkeypatch):
    """Do not wait until a classic queue has written its letters: no broker dies."""
    if request.node.get_closest_marker("faults") is None:
        monkeypatch.setattr(queue_pass, "IDLE_WITHIN_S", 0.0)


@pytest.fixture(autouse=True)
def patient_looks(monkeypatch):
    """Wait for letters that were returned as long as a quorum queue may need on a busy disk."""
    monkeypatch.setattr(look, "_BACK_WITHIN_S", 20.0)
