"""A worker that polls a real broker, appends simulated data, compacts and rolls up until it is killed.

It runs in a forked child, with its own database connections.
"""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import psycopg
from django.db import DatabaseError, InterfaceError, connection

from brokers.core.clock import now_ms
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.metrics.series.store import save_snapshot
from brokers.polling import poll
from brokers.polling.claims import claim_poll
from brokers.polling.models import PollState
from tests.soak.durability import figures
from tests.soak.durability.ledger import send_to_parent
from tests.support.warren.polls import fetch_and_store

# Limits the simulated polls per worker, so that the database stays small enough to verify often.
POLLS_A_LIFE = 25
_LONGEST_S = 20.0
FASTER = 60


class KillableWorker:
    """A child process's work. With `aim`, it kills itself at `(phase, statement number, before)`."""

    def __init__(
        self, pipe: int, simulated: int, real: int | None, aim: tuple[str, int, bool] | None, began_ms: int
    ) -> None:
        self._pipe = pipe
        self._simulated = simulated
        self._real = real
        self._aim = aim
        self._began_ms = began_ms
        self.most_ticks = POLLS_A_LIFE
        self._phase = threading.local()
        self._stored: list[int] = []

    def run(self) -> None:
        """Work until killed, or exit after a timeout."""
        jobs: list[tuple[str, Callable[[], None], float]] = [("append", self._append_within_limit, 0.001)]
        if self._real is not None:
            self._release_stale_claim()
            store.save_snapshot = self._report_and_store
            jobs.append(("poll", self._poll_real_broker, 0.05))
        jobs.append(("tend", self._run_upkeep, 0.002))
        threads = [threading.Thread(target=self._run_loop, args=job, daemon=True) for job in jobs]
        for thread in threads:
            thread.start()
        send_to_parent(self._pipe, "begun")
        time.sleep(_LONGEST_S)
        os._exit(3)

    def _report_and_store(self, broker_id: int, snapshot: Snapshot, cadence_ms: int) -> StoredSnapshot:
        """Report a snapshot to the parent, and store it with an accelerated timestamp.

        A minute of polls becomes an hour of history, so that real polls are also compacted and rolled up during the
        test.
        """
        at_ms = self._began_ms + (snapshot.at_ms - self._began_ms) * FASTER
        snapshot = replace(snapshot, at_ms=at_ms)
        tables = {kind.value: (table.slots, dict(table.columns)) for kind, table in snapshot.tables.items()}
        send_to_parent(self._pipe, "poll", snapshot.at_ms, tables)
        self._stored.append(snapshot.at_ms)
        return save_snapshot(broker_id, snapshot, cadence_ms * FASTER)

    def preload_history(self, polls: int) -> None:
        """Run any due upkeep, and then append simulated polls as work for the next workers."""
        self._phase.thread, self._phase.name, self._phase.count = "feed", "", 0
        connection.execute_wrappers.append(self._count_statement)
        self._run_upkeep()
        for _ in range(polls):
            self._append_next_snapshot()

    def _release_stale_claim(self) -> None:
        """Release the previous worker's claim, which would otherwise take seconds to expire."""
        for _ in range(200):
            try:
                PollState.objects.filter(broker_id=self._real).update(claimed_until_ms=0, claim="")
                break
            except DatabaseError, InterfaceError:
                connection.close()
                time.sleep(0.05)
        connection.close()

    def _run_loop(self, name: str, work: Callable[[], None], pause_s: float) -> None:
        self._phase.thread, self._phase.name, self._phase.count = name, "", 0
        connection.execute_wrappers.append(self._count_statement)
        while True:
            try:
                work()
            except DatabaseError, InterfaceError, psycopg.Error:
                # The server was killed or the connection dropped. Reconnect, as the next task would.
                self._report_phase("")
                connection.close()
                time.sleep(0.02)
            except Exception as error:  # noqa: BLE001 - the parent is told
                send_to_parent(self._pipe, "wrong", f"{name} failed: {type(error).__name__}: {error}")
                time.sleep(0.2)
            time.sleep(pause_s)

    def _count_statement(self, execute: Any, sql: Any, params: Any, many: Any, context: Any) -> Any:
        self._phase.count += 1
        aimed = self._aim is not None and self._aim[:2] == (self._phase.name, self._phase.count)
        if aimed and self._aim[2]:
            os.kill(os.getpid(), signal.SIGKILL)
        returned = execute(sql, params, many, context)
        if aimed:
            os.kill(os.getpid(), signal.SIGKILL)
        return returned

    @contextmanager
    def _track_phase(self, phase: str) -> Iterator[None]:
        self._report_phase(phase)
        yield
        self._report_phase("")

    def _report_phase(self, phase: str) -> None:
        send_to_parent(self._pipe, "phase", self._phase.thread, phase, self._phase.count)
        self._phase.name, self._phase.count = phase, 0

    def _append_within_limit(self) -> None:
        self._phase.ticks = getattr(self._phase, "ticks", 0) + 1
        if self._phase.ticks > self.most_ticks:
            time.sleep(0.05)
            return
        self._append_next_snapshot()

    def _append_next_snapshot(self) -> None:
        newest = (
            StoredSnapshot.objects.filter(broker_id=self._simulated)
            .order_by("-id")
            .values_list("at_ms", flat=True)
            .first()
        )
        poll = 0 if newest is None else figures.ms_to_poll(newest) + 1
        send_to_parent(self._pipe, "append", poll)
        with self._track_phase("append"):
            save_snapshot(self._simulated, figures.build_snapshot(poll), figures.POLL_MS)
        send_to_parent(self._pipe, "appended", poll)

    def _poll_real_broker(self) -> None:
        """Poll the real broker once, with the production code."""
        assert self._real is not None
        current_ms = now_ms()
        PollState.objects.filter(broker_id=self._real).update(next_due_ms=current_ms)
        claimed = claim_poll(self._real, current_ms)
        if claimed is None:
            return
        with self._track_phase("poll"):
            outcome = fetch_and_store(self._real, claimed.token)
        if outcome is poll.PollOutcome.STORED:
            send_to_parent(self._pipe, "polled", self._stored[-1])

    def _run_upkeep(self) -> None:
        from tests.soak.durability import tending

        for phase, work in tending.iter_upkeep_steps(self._simulated, self._real):
            with self._track_phase(phase):
                work()
