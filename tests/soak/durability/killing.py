"""The parent process, which repeatedly kills a worker or its database and verifies the stored data.

It has no database connection, because its children are forked from it and open their own.
"""

import os
import random
import signal
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from tests.soak.durability.judge import verify_storage
from tests.soak.durability.ledger import Ledger, PipeReader, send_to_parent
from tests.soak.durability.life import KillableWorker
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout

PHASES = ("append", "poll", "compact", "roll up")
# Polls to preload for compaction and rollups, before the first batch of workers and each later one. Both exceed an
# hour.
FED_POLLS = (540, 400)
# A worker that never reaches its target SQL statement is killed after this time.
_LONGEST_S = 2.0


@dataclass
class Report:
    """The result of a run. `during` counts the phases that threads were in when they were killed."""

    times: int = 0
    how: Counter[str] = field(default_factory=Counter)
    during: Counter[str] = field(default_factory=Counter)
    counted: dict[str, int] = field(default_factory=dict)
    wrong: list[str] = field(default_factory=list)
    seconds: float = 0.0


class KillTest:
    """A kill test on one database. `real` is a real broker's ID, or None for simulated data only."""

    def __init__(self, simulated: int, real: int | None, postgres: Postgres | None, seed: int) -> None:
        self.ledger = Ledger()
        self.report = Report()
        self._simulated = simulated
        self._real = real
        self._postgres = postgres
        self._random = random.Random(seed)
        self._began_ms = time.time_ns() // 1_000_000

    def run(self, times: int, judge_every: int = 25) -> Report:
        """Kill a worker `times` times, verifying the stored data periodically and at the end."""
        began = time.monotonic()
        for number in range(times):
            if number % judge_every == 0:
                self._preload_history(FED_POLLS[number > 0])
                if self._real is not None:
                    # The first poll detects the broker's capabilities, which takes longer than most workers survive.
                    self._run_and_kill_worker(None, "", 0.0, None, first_poll=True)
            self._run_kill_round()
            self.report.times += 1
            if (number + 1) % judge_every == 0 or number + 1 == times:
                self.report.wrong += self._verify_in_child()
                self._print_progress(number + 1, times)
            if self.report.wrong:
                break
        self.report.wrong += self.ledger.wrong[:10]
        self.report.seconds = time.monotonic() - began
        return self.report

    def _print_progress(self, number: int, times: int) -> None:
        verdict = "nothing wrong" if not self.report.wrong else f"{len(self.report.wrong)} wrong"
        print(f"  {number} of {times} killed, {verdict}: {self.report.counted}", file=sys.stderr, flush=True)

    def _preload_history(self, polls: int) -> None:
        def run_child(pipe: int) -> None:
            KillableWorker(pipe, self._simulated, None, None, self._began_ms).preload_history(polls)

        pid, ear = self._fork_child(run_child)
        self._record_messages(ear, 300.0)
        ear.close()
        os.waitpid(pid, 0)
        self.ledger.phases.clear()

    def _run_kill_round(self) -> None:
        """Run one worker, and kill it at a random time, at a random statement, or after its database."""
        chosen = self._random.random()
        if self._postgres is not None and chosen < 0.3:
            self._kill_database(self._random.choice(("backend", "postmaster", "connections cut")))
        elif chosen < 0.6:
            phase = self._random.choice([name for name in PHASES if self.ledger.statements.get(name)] or ["append"])
            number = self._random.randint(1, self.ledger.statements.get(phase, 3))
            self._run_and_kill_worker(
                (phase, number, self._random.random() < 0.5), f"at a statement: {phase}", _LONGEST_S, None
            )
        else:
            self._run_and_kill_worker(None, "at a random moment", self._random.uniform(0.02, 2.5), None)

    def _kill_database(self, how: str) -> None:
        """Disrupt the database under a running worker, check that the worker recovers, and then kill it."""
        assert self._postgres is not None
        server = self._postgres

        def disrupt_database() -> None:
            if how == "backend":
                # PostgreSQL ends all its backends and recovers, as it does after a crash of one.
                with suppress(ProcessLookupError):
                    os.kill(self._random.choice(server.backends() or [server.postmaster]), signal.SIGKILL)
            elif how == "postmaster":
                server.kill()
                server.start()
            else:
                server.cut_connections()

        self._run_and_kill_worker(None, f"database: {how}", self._random.uniform(0.1, 0.5), disrupt_database)

    def _run_and_kill_worker(
        self,
        aim: tuple[str, int, bool] | None,
        how: str,
        seconds: float,
        hit: Callable[[], None] | None,
        *,
        first_poll: bool = False,
    ) -> None:
        def run_child(pipe: int) -> None:
            life = KillableWorker(pipe, self._simulated, self._real, aim, self._began_ms)
            if hit is not None:
                life.most_ticks = 10**6  # recovery is detected by new writes
            life.run()

        pid, ear = self._fork_child(run_child)
        self.ledger.phases.clear()
        self._record_messages(ear, 15.0, until="begun")
        self._record_messages(ear, *((60.0, "polled") if first_poll else (seconds, "")))
        if hit is not None:
            hit()
            before = len(self.ledger.committed)
            # A worker must recover from a database failure by itself.
            end = time.monotonic() + scale_timeout(30)
            while len(self.ledger.committed) == before and time.monotonic() < end and not ear.ended:
                self._record_messages(ear, 0.1)
            if len(self.ledger.committed) == before:
                self.report.wrong.append(f"nothing was written within 30 s after: {how}")
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        self._record_messages(ear, 10.0)
        ear.close()
        os.waitpid(pid, 0)
        if first_poll:
            return
        self.report.how[how] += 1
        self.report.during.update({phase or "between" for phase in self.ledger.phases.values()})

    def _record_messages(self, ear: PipeReader, seconds: float, until: str = "") -> None:
        for message in ear.read_messages(seconds):
            self.ledger.record_message(message)
            if until and message[0] == until:
                return

    def _verify_in_child(self) -> list[str]:
        def run_child(pipe: int) -> None:
            wrong, counted = verify_storage(self.ledger, self._simulated, self._real)
            send_to_parent(pipe, "judged", wrong, counted)

        if self._postgres is not None:
            # The last worker may have exited before PostgreSQL recovered from a killed backend.
            self._postgres.wait()
        pid, ear = self._fork_child(run_child)
        verdicts = [message for message in ear.read_messages(600.0) if message[0] in {"judged", "wrong"}]
        ear.close()
        os.waitpid(pid, 0)
        if not verdicts or verdicts[-1][0] != "judged":
            return [f"what is stored could not be judged: {verdicts}"]
        self.report.counted = verdicts[-1][2]
        return list(verdicts[-1][1])

    @staticmethod
    def _fork_child(work: Callable[[int], Any]) -> tuple[int, PipeReader]:
        reading, writing = os.pipe()
        pid = os.fork()
        if pid:
            os.close(writing)
            return pid, PipeReader(reading)
        os.close(reading)
        try:
            work(writing)
            os._exit(0)
        except BaseException:  # noqa: BLE001 - whatever it is, the parent is told and the fork ends here
            send_to_parent(writing, "wrong", traceback.format_exc())
            os._exit(1)
