"""Fixtures of the list of connections."""

from __future__ import annotations

from tests.collect.conftest import read, tick

__all__ = ["read", "tick"]
