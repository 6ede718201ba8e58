"""Fixtures that race cases can request."""

from tests.brokers.collect.conftest import read, tick
from tests.brokers.jobs.conftest import make_worker, worker

__all__ = ["make_worker", "read", "tick", "worker"]
