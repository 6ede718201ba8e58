"""Fixtures for the connection tests."""

from tests.brokers.polling.conftest import read, tick

__all__ = ["read", "tick"]
