"""One task in each web process notices what is new in the database, and wakes the sockets that wait for it.

There is no channel layer and no Redis: the database is asked four times a second for the highest snapshot id, newest
event, the state of polling and the rights epoch. A broker that fails writes no snapshot, so how each broker stands is
decided here anew each time, also as time alone passes. The task runs while there is a socket.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Protocol
from weakref import WeakKeyDictionary

from django.db import Error as DatabaseError
from django.db.models import Max

from brokers import by_broker, leases
from brokers.alerts.models import Change
from brokers.collect.models import BrokerEvent
from brokers.collect.state import state_of
from brokers.jobs.models import LIVE, Job
from brokers.registry.models import Broker, ObjectRevision
from brokers.series.models import Snapshot
from dashboard.accounts.rights import rights_epoch
from dashboard.live.threads import in_thread

logger = logging.getLogger(__name__)

INTERVAL_S = 0.25
# While the database does not answer it is asked less often.
_FAILED_INTERVAL_S = 2.0
# Ids below the highest seen are looked at again: a transaction may end after one with a higher id.
_LOOK_BACK = 64
# News of jobs and alerts is passed as news of these broker ids, which no broker has.
JOBS, ALERTS = 0, -1
# Columns that may be large and tell nothing of how a broker stands.
_LARGE = (
    *("sealed", "ca_pem", "client_cert_pem"),
    *("poll_state__capabilities", "poll_state__base_parts", "poll_state__facts", "poll_state__unknown"),
    *("poll_state__measures", "poll_state__definitions_measures", "poll_state__definitions_error"),
)


@dataclass(frozen=True, slots=True)
class DatabaseState:
    """What one check of the database found. A broker with equal entries in two states has no news."""

    snapshots: Mapping[int, int] = field(default_factory=dict)  # broker → highest snapshot id seen
    highest: int = 0
    brokers: Mapping[int, Hashable] = field(default_factory=dict)  # broker → how it stands
    event: int = 0
    epoch: int = 0
    jobs: Hashable = ()  # those that have not ended, and how far each is
    alert_change: int = 0


def read_state(before: DatabaseState, now_ms: int) -> DatabaseState:
    """Ask the database: seven cheap queries, whatever the number of brokers."""
    since = before.highest or Snapshot.objects.aggregate(highest=Max("id"))["highest"] or 0
    newer = Snapshot.objects.filter(id__gt=since - _LOOK_BACK).order_by().values_list("broker_id")
    newest_by_broker = dict(newer.annotate(newest=Max("id")))
    snapshots = dict(before.snapshots)
    for broker_id, newest in newest_by_broker.items():
        snapshots[broker_id] = max(newest, snapshots.get(broker_id, 0))
    revisions = dict(ObjectRevision.objects.values_list("broker_id", "value"))
    brokers = {
        broker.id: _standing(broker, revisions.get(broker.id, 0), now_ms)
        for broker in Broker.objects.select_related("poll_state").defer(*_LARGE)
    }
    return DatabaseState(
        snapshots=snapshots,
        highest=max(since, *newest_by_broker.values()) if newest_by_broker else since,
        brokers=brokers,
        event=BrokerEvent.objects.aggregate(newest=Max("id"))["newest"] or 0,
        epoch=rights_epoch(),
        # A job that runs renews its lease whenever it writes how far it got.
        jobs=tuple(
            Job.objects.filter(state__in=LIVE).order_by("id").values_list("id", "state", "asked", "claimed_until_ms")
        ),
        alert_change=Change.objects.aggregate(newest=Max("id"))["newest"] or 0,
    )


def _standing(broker: Broker, revision: int, now_ms: int) -> Hashable:
    """All of a broker, apart from its snapshots, that a page may show."""
    poll = getattr(broker, "poll_state", None)
    polled = (poll.last_tick_ms, poll.failures, poll.definitions_ms, poll.cadence_ms) if poll is not None else None
    return broker.name, broker.revision, broker.paused, revision, polled, state_of(broker, now_ms)


def news(before: DatabaseState, after: DatabaseState) -> frozenset[int] | None:
    """Return the brokers of which there is something new; JOBS where a job went on, ALERTS where an alert changed.

    None where a page on any of them may show it. Pure.
    """
    if after.event != before.event or before.brokers.keys() != after.brokers.keys():
        return None
    changed = frozenset(
        broker_id
        for broker_id, standing in after.brokers.items()
        if standing != before.brokers[broker_id] or after.snapshots.get(broker_id) != before.snapshots.get(broker_id)
    )
    if after.alert_change != before.alert_change:
        changed |= {ALERTS}
    return changed if after.jobs == before.jobs else changed | {JOBS}


class Listener(Protocol):
    """A socket that waits for news."""

    def wake(self, brokers: frozenset[int] | None, epoch: int) -> None:
        """Take note that there is news of these brokers (None: of any), and of the rights epoch."""

    def lose(self) -> None:
        """Take note that there will be no news: the database does not answer."""


class SnapshotWatcher:
    """The watcher of one event loop."""

    def __init__(self) -> None:
        self._listeners: set[Listener] = set()
        self._task: asyncio.Task[None] | None = None
        self._failed = False
        # Grows with every look that found something: views that were computed before are out of date.
        self.generation = 0

    def join(self, listener: Listener) -> None:
        """Wake `listener` from now on."""
        self._listeners.add(listener)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._run(), name="snapshot watcher")

    async def leave(self, listener: Listener) -> None:
        """Wake `listener` no more; the last one ends the task."""
        self._listeners.discard(listener)
        if self._listeners or self._task is None:
            return
        task, self._task = self._task, None
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    async def _run(self) -> None:
        last: DatabaseState | None = None
        while True:
            began = time.monotonic()
            last = await self._check(last)
            pause = _FAILED_INTERVAL_S if self._failed else max(0.05, INTERVAL_S - (time.monotonic() - began))
            await asyncio.sleep(pause)

    async def _check(self, last: DatabaseState | None) -> DatabaseState | None:
        now_ms = leases.now_ms()
        try:
            current = await in_thread(lambda: read_state(last or DatabaseState(), now_ms))
        except DatabaseError as error:
            if not self._failed:
                logger.warning("Live updates are paused: the database is not responding (%s).", error)
            self._failed = True
            for listener in list(self._listeners):
                listener.lose()
            return last
        except Exception:
            # Were this task to end, every open page would stand still without a word.
            if not self._failed:
                logger.exception("Live updates are paused: checking for new data failed.")
            self._failed = True
            return last
        if self._failed:
            logger.warning("Live updates resumed.")
        self._failed = False
        if last is not None and last.brokers.keys() - current.brokers.keys():
            by_broker.keep_only(current.brokers.keys())
        changed = None if last is None else news(last, current)
        if changed is None or changed or (last is not None and current.epoch != last.epoch):
            self.generation += 1
            for listener in list(self._listeners):
                listener.wake(changed, current.epoch)
        return current


_watchers: WeakKeyDictionary[asyncio.AbstractEventLoop, SnapshotWatcher] = WeakKeyDictionary()


def current_watcher() -> SnapshotWatcher:
    """Return the watcher of the running event loop: one a process, since a web process has one loop."""
    loop = asyncio.get_running_loop()
    if loop not in _watchers:
        _watchers[loop] = SnapshotWatcher()
    return _watchers[loop]


def watching() -> int:
    """Return how many sockets of this process wait for news."""
    return sum(len(watcher._listeners) for watcher in list(_watchers.values()))  # noqa: SLF001 # of this module
