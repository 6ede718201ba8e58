"""A Celery loader that lets Celery beat start without importing the task modules.

Beat only sends tasks by name, so it doesn't need their code.
"""

from typing import Any

from celery.loaders.app import AppLoader


class Loader(AppLoader):
    def import_default_modules(self) -> list[Any]:
        return []
