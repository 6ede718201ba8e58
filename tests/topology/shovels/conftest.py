"""Fixtures for the shovel tests."""

from __future__ import annotations

from tests.brokers.polling.conftest import read, tick

__all__ = ["read", "tick"]
