"""Fixtures that poll a broker and read its definitions, shared with the collector tests."""

from tests.brokers.polling.conftest import read, tick

__all__ = ["read", "tick"]
