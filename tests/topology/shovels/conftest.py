"""Fixtures for the shovel tests."""

from tests.brokers.polling.conftest import read, tick

__all__ = ["read", "tick"]
