"""Polls the database for changes and notifies the open WebSockets, so no channel layer is needed.

While any socket is open, one task per web process checks four times a second for new snapshots, events, poll results
and permission changes. While a poll is running, the task also checks for its results every 25 ms.

Once a second, the task also recomputes the status of every broker, because a broker that is down produces no new
snapshot that would trigger an update.
"""

import asyncio
import logging
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol
from weakref import WeakKeyDictionary

from django.db import Error as DatabaseError

from brokers.core import by_broker, clock
from brokers.polling.state import build_poll_status_inputs, determine_broker_state
from brokers.registry.models import Broker
from dashboard.shell.live import change_queries
from dashboard.shell.live.change_queries import PollProgress
from dashboard.shell.live.threads import run_in_thread

logger = logging.getLogger(__name__)

INTERVAL_S = 0.25
KEEPALIVE_INTERVAL_S = 10.0
_POLLING_INTERVAL_S = 0.025
_STATUS_INTERVAL_MS = 1_000
# Check less often while the database is unavailable.
_FAILED_INTERVAL_S = 2.0
# Recheck IDs below the highest one seen, because transactions can commit out of ID order.
_LOOK_BACK = 64
# Job, alert and dashboard changes are reported under these pseudo broker IDs.
JOBS, ALERTS, DASHBOARDS = 0, -1, -2
# Potentially large columns that don't affect a broker's state.
_LARGE = (
    *("sealed", "ca_pem", "client_cert_pem"),
    *("poll_state__capabilities", "poll_state__base_parts", "poll_state__facts", "poll_state__unknown"),
    *("poll_state__measures", "poll_state__definitions_measures", "poll_state__definitions_error"),
    *("poll_state__publishers", "poll_state__stream_readers", "poll_state__early_depths"),
)


@dataclass(frozen=True, slots=True)
class DatabaseState:
    """The latest IDs and versions in the database. Comparing two instances shows which brokers changed."""

    snapshots: Mapping[int, int] = field(default_factory=dict)  # broker → highest snapshot id seen
    progress: PollProgress = field(default_factory=PollProgress)
    brokers: Mapping[int, Hashable] = field(default_factory=dict)  # broker → version
    statuses: Mapping[int, Hashable] = field(default_factory=dict)  # broker → displayed status
    statuses_ms: int = 0
    event: int = 0
    epoch: int = 0
    jobs: Hashable = ()  # unfinished jobs and their progress
    alert_change: int = 0
    dashboards: Hashable = ()
    is_poll_running: bool = False


def read_database_state(before: DatabaseState, now_ms: int) -> DatabaseState:
    """Read the IDs and versions that reveal changes. The number of queries is the same for any number of brokers."""
    progress = change_queries.fetch_poll_progress()
    since = before.progress.highest_snapshot_id or progress.highest_snapshot_id
    snapshots = dict(before.snapshots)
    for broker_id, newest in change_queries.fetch_snapshot_ids(since - _LOOK_BACK).items():
        snapshots[broker_id] = max(newest, snapshots.get(broker_id, 0))
    brokers = change_queries.fetch_broker_versions()
    versions = change_queries.fetch_versions()
    keeps_statuses = brokers == before.brokers and 0 <= now_ms - before.statuses_ms < _STATUS_INTERVAL_MS
    return DatabaseState(
        snapshots=snapshots,
        progress=progress,
        brokers=brokers,
        statuses=before.statuses if keeps_statuses else _compute_broker_statuses(now_ms),
        statuses_ms=before.statuses_ms if keeps_statuses else now_ms,
        event=versions.event,
        epoch=versions.rights_epoch,
        jobs=change_queries.fetch_job_progress(),
        alert_change=versions.alert_change,
        dashboards=(versions.dashboard_count, versions.dashboard_changed_at),
        is_poll_running=change_queries.is_any_poll_running(now_ms),
    )


def _compute_broker_statuses(now_ms: int) -> dict[int, Hashable]:
    brokers = Broker.objects.select_related("poll_state").defer(*_LARGE)
    return {broker.id: determine_broker_state(build_poll_status_inputs(broker), now_ms) for broker in brokers}


async def wait_for_poll_result(before: PollProgress, seconds: float) -> None:
    """Wait until a poll stores its snapshot or its early depths, at most for `seconds`."""
    # The full check that follows reports database errors.
    with suppress(DatabaseError, TimeoutError):
        async with asyncio.timeout(seconds):
            while True:
                await asyncio.sleep(_POLLING_INTERVAL_S)
                if await run_in_thread(change_queries.fetch_poll_progress, is_urgent=True) != before:
                    return


def find_changed_brokers(before: DatabaseState, after: DatabaseState) -> frozenset[int] | None:
    """Return the IDs of the brokers that changed, or None if all brokers may be affected.

    The set also contains the sentinel values `JOBS`, `ALERTS` and `DASHBOARDS` if one of those changed.
    """
    if after.event != before.event or before.brokers.keys() != after.brokers.keys():
        return None
    changed = frozenset(
        broker_id
        for broker_id, standing in after.brokers.items()
        if standing != before.brokers[broker_id]
        or after.snapshots.get(broker_id) != before.snapshots.get(broker_id)
        or after.statuses.get(broker_id) != before.statuses.get(broker_id)
    )
    if after.alert_change != before.alert_change:
        changed |= {ALERTS}
    if after.dashboards != before.dashboards:
        changed |= {DASHBOARDS}
    return changed if after.jobs == before.jobs else changed | {JOBS}


class ChangeListener(Protocol):
    """A socket that waits for database changes."""

    def on_brokers_changed(self, brokers: frozenset[int] | None, epoch: int) -> None:
        """Notify the socket that the given brokers changed, or that all did if `brokers` is None.

        `epoch` is a counter that increases whenever user permissions change.
        """

    def on_keepalive(self) -> None:
        """Report that all changes so far have been announced. The calls stop if the watcher fails or hangs."""

    def on_database_unavailable(self) -> None:
        """Report that the database is unavailable, so no updates will arrive."""


class SnapshotWatcher:
    """Watches the database for changes on behalf of one event loop's sockets."""

    def __init__(self) -> None:
        self._listeners: set[ChangeListener] = set()
        self._task: asyncio.Task[None] | None = None
        self._failed = False
        # Incremented on every change, which invalidates the views computed earlier.
        self.generation = 0

    def add_listener(self, listener: ChangeListener) -> None:
        """Register a listener, starting the polling task if necessary."""
        self._listeners.add(listener)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._watch_database(), name="snapshot watcher")

    async def remove_listener(self, listener: ChangeListener) -> None:
        """Unregister a listener, stopping the polling task if it was the last one."""
        self._listeners.discard(listener)
        if self._listeners or self._task is None:
            return
        task, self._task = self._task, None
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    async def _watch_database(self) -> None:
        last: DatabaseState | None = None
        keepalive_at = clock.monotonic()
        while True:
            began = clock.monotonic()
            before, last = last, await self._check_for_changes(last)
            if not self._failed and began - keepalive_at >= KEEPALIVE_INTERVAL_S:
                keepalive_at = began
                for listener in list(self._listeners):
                    listener.on_keepalive()
            pause = _FAILED_INTERVAL_S if self._failed else max(0.05, INTERVAL_S - (clock.monotonic() - began))
            # Right after a snapshot, wait the full interval, so that many brokers don't cause more updates.
            if before and last and last.is_poll_running and last.progress == before.progress and not self._failed:
                await wait_for_poll_result(last.progress, pause)
            else:
                await asyncio.sleep(pause)

    async def _check_for_changes(self, last: DatabaseState | None) -> DatabaseState | None:
        now_ms = clock.now_ms()
        try:
            current = await run_in_thread(lambda: read_database_state(last or DatabaseState(), now_ms), is_urgent=True)
        except DatabaseError as error:
            if not self._failed:
                logger.warning("Live updates are paused: the database is not responding (%s).", error)
            self._failed = True
            for listener in list(self._listeners):
                listener.on_database_unavailable()
            return last
        except Exception:
            # If this task ended, every open page would silently stop updating.
            if not self._failed:
                logger.exception("Live updates are paused: checking for new data failed.")
            self._failed = True
            return last
        if self._failed:
            logger.warning("Live updates resumed.")
        self._failed = False
        if last is not None and last.brokers.keys() - current.brokers.keys():
            by_broker.evict_removed_brokers(current.brokers.keys())
        changed = None if last is None else find_changed_brokers(last, current)
        if changed is None or changed or (last is not None and current.epoch != last.epoch):
            self.generation += 1
            for listener in list(self._listeners):
                listener.on_brokers_changed(changed, current.epoch)
        return current


_watchers: WeakKeyDictionary[asyncio.AbstractEventLoop, SnapshotWatcher] = WeakKeyDictionary()


def get_snapshot_watcher() -> SnapshotWatcher:
    loop = asyncio.get_running_loop()
    if loop not in _watchers:
        _watchers[loop] = SnapshotWatcher()
    return _watchers[loop]


def count_open_sockets() -> int:
    """Return the number of sockets in this process that are waiting for updates."""
    return sum(len(watcher._listeners) for watcher in list(_watchers.values()))  # noqa: SLF001 # of this module
