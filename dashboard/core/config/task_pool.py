"""Celery's thread pool, with threads that end when they are idle."""

from typing import Any

from celery.concurrency import thread

from brokers.core.thread_pool import ThreadPool


class TaskPool(thread.TaskPool):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.executor = ThreadPool(self.limit, "task")
