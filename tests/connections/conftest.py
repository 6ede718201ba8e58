"""Fixtures for the connection tests."""

from __future__ import annotations

from tests.brokers.polling.conftest import read, tick

__all__ = ["read", "tick"]
