"""Fixtures for the policy tests."""

from __future__ import annotations

from tests.brokers.collect.conftest import read, tick

__all__ = ["read", "tick"]
