"""Celery's loader for beat, which sends tasks by their names and needs none of their code."""

from __future__ import annotations

from typing import Any

from celery.loaders.app import AppLoader


class Loader(AppLoader):
    """Imports no tasks."""

    def import_default_modules(self) -> list[Any]:
        """Import nothing."""
        return []
