"""Fixtures that cases can ask for."""

from tests.collect.conftest import read, tick
from tests.jobs.conftest import make_worker, worker

__all__ = ["make_worker", "read", "tick", "worker"]
