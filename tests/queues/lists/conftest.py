"""Fixtures that poll a broker and read its definitions, shared with the collector tests."""

from __future__ import annotations

from tests.brokers.collect.conftest import read, tick

__all__ = ["read", "tick"]
