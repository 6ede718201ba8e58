"""Computes the content of live subscriptions in threads.

Sockets with the same parameters and permissions share one result.
"""

import asyncio
import datetime as dt
import logging
import time
from collections.abc import Hashable, Mapping
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

import msgspec
from django.utils import timezone

from brokers.core import clock
from dashboard.accounts.rights import Rights
from dashboard.core.batch import Batch, CachedSlowQuery
from dashboard.core.cells import View
from dashboard.shell.live.frames import FrameCache
from dashboard.shell.live.snapshot_watcher import get_snapshot_watcher
from dashboard.shell.live.threads import Turns, run_in_thread
from dashboard.shell.live.topics import TOPICS

logger = logging.getLogger(__name__)

# Other sockets can reuse a view, or join its batch, for this long, unless the watcher finds new data.
_SHARED_MS = 1_000
# Repeating slow reads takes at most this share of a core.
_SLOW_READS_SHARE = 0.03
# A slow read is dropped if no view has used it for two of the longest default poll intervals.
_SLOW_READS_KEPT_MS = 120_000

_Key = tuple[str, bytes, Hashable, int | None, bool]


class ViewCache:
    """Caches the data for live subscriptions. Each event loop has its own cache."""

    def __init__(self) -> None:
        self.frames = FrameCache()
        self._generation = -1
        self._tasks: dict[_Key, tuple[int, asyncio.Task[View]]] = {}
        self._batch: Batch | None = None
        self._running = 0
        self._turns = Turns()
        self._slow_reads: dict[tuple[Hashable, Hashable], CachedSlowQuery] = {}
        self._refresher: asyncio.Task[None] | None = None

    async def get_view(
        self, topic: str, params: Mapping[str, Any], rights: Rights, zone: dt.tzinfo, *, only_numbers: bool = False
    ) -> View:
        """Return a topic's live data, reusing a recent result. Raises SubscriptionRefused or DatabaseError."""
        now_ms = clock.now_ms()
        generation = get_snapshot_watcher().generation
        if generation != self._generation:
            self._generation, self._batch = generation, None
            self._tasks.clear()
        audience = build_permission_cache_key(rights, zone)
        user_id = rights.user_id if TOPICS[topic].is_personal(params) else None
        key = (topic, msgspec.json.encode(params, order="sorted"), audience, user_id, only_numbers)
        began_ms, task = self._tasks.get(key, (0, None))
        if task is None or (task.done() and now_ms - began_ms > _SHARED_MS):
            if self._batch is None or abs(now_ms - self._batch.now_ms) > _SHARED_MS:
                self._drop_expired_entries(now_ms)
                # Views that are still waiting count too, so a process that has fallen behind saves work.
                self._batch = Batch(now_ms, self._slow_reads, size=self._running)
            self._batch.add_page(audience)
            compute = partial(compute_view, topic, params, rights, zone, self._batch, only_numbers=only_numbers)
            work = run_in_thread(partial(self._turns.run, compute), is_urgent=only_numbers)
            task = asyncio.get_running_loop().create_task(work)
            self._running += 1
            task.add_done_callback(self._on_view_computed)
            self._tasks[key] = (now_ms, task)
        # Shield the task, so that one socket closing doesn't cancel the view for the others.
        return await asyncio.shield(task)

    def _on_view_computed(self, _task: asyncio.Task[View]) -> None:
        self._running -= 1
        if self._running:
            return
        # The next view reads everything again.
        self._batch = None
        is_idle = self._refresher is None or self._refresher.done()
        if is_idle and any(read.is_due for read in list(self._slow_reads.values())):
            self._refresher = asyncio.get_running_loop().create_task(
                self._refresh_cached_slow_queries(), name="slow reads"
            )

    async def _refresh_cached_slow_queries(self) -> None:
        for key, slow in list(self._slow_reads.items()):
            if not slow.is_due:
                continue
            slow.is_due = False
            try:
                cpu_s = await run_in_thread(partial(_rerun_slow_query, slow))
            except Exception:
                # The next view runs the read itself, and reports the error to its sockets.
                logger.debug("Could not repeat a slow read.", exc_info=True)
                self._slow_reads.pop(key, None)
                return
            await asyncio.sleep(cpu_s / _SLOW_READS_SHARE)

    def _drop_expired_entries(self, now_ms: int) -> None:
        self.frames.clear()
        old = [key for key, (at_ms, task) in self._tasks.items() if task.done() and now_ms - at_ms > _SHARED_MS]
        for key in old:
            del self._tasks[key]
        for name, slow in list(self._slow_reads.items()):
            if now_ms - slow.used_ms > _SLOW_READS_KEPT_MS:
                del self._slow_reads[name]


def _rerun_slow_query(slow: CachedSlowQuery) -> float:
    began = time.thread_time()
    slow.value = slow.read()
    return time.thread_time() - began


def build_permission_cache_key(rights: Rights, zone: dt.tzinfo) -> Hashable:
    """Return a cache key that is the same for users with the same permissions and time zone."""
    return rights.scopes, str(zone)


def compute_view(
    topic: str, params: Mapping[str, Any], rights: Rights, zone: dt.tzinfo, batch: Batch, *, only_numbers: bool = False
) -> View:
    """Compute the live data for a topic in the user's time zone. Raises SubscriptionRefused."""
    audience = build_permission_cache_key(rights, zone)
    with timezone.override(zone), batch.cache_check.activate(), batch.share_query_results(audience):
        build = (only_numbers and TOPICS[topic].numbers) or TOPICS[topic].view
        return build(rights, params, zone, batch.now_ms)


_views: WeakKeyDictionary[asyncio.AbstractEventLoop, ViewCache] = WeakKeyDictionary()


def get_view_cache() -> ViewCache:
    loop = asyncio.get_running_loop()
    if loop not in _views:
        _views[loop] = ViewCache()
    return _views[loop]
