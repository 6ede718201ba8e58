"""Fixtures for the operations tests."""

from tests.brokers.jobs.conftest import make_worker, worker
from tests.brokers.polling.conftest import read, tick

__all__ = ["make_worker", "read", "tick", "worker"]
