"""Runs stages side by side while the machine has idle CPU time, and records each result."""

import os
import shlex
import signal
import subprocess
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import mean
from xml.etree import ElementTree as ET

import psutil

from dashboard.install.supervisor.portability import request_signal_on_parent_exit
from tests.checks.results import UNCOMMITTED, Result, find_commit, format_time
from tests.checks.stages import Stage
from tests.support.installs.downloads import UnavailableError
from tests.support.rabbitmq.versions import install_rabbitmq

_MIN_STAGES = 3
# A stage with a cluster, Warren and Chromium uses about 2 GB.
_MAX_STAGES = min(3 * (os.cpu_count() or 1), psutil.virtual_memory().total // 2**31)
# Another stage starts if the CPUs were less busy than this for 20 seconds.
_BUSY_PERCENT = 85
_POLL_S = 0.25
_SAMPLES = 80


class _Run:
    """A started stage. Its output goes to a log, unless it runs alone."""

    def __init__(self, stage: Stage, checkout: Path, folder: Path) -> None:
        earlier = Result.load(folder, stage.name)
        failures = earlier.earlier_failures + (earlier.status == "FAILED")
        self.stage = stage
        self.result = Result(stage.name, started_at=time.time(), earlier_failures=failures)
        self.process: subprocess.Popen[bytes] | None = None
        self._report, self._log = folder / f"{stage.name}.xml", folder / f"{stage.name}.log"
        self._report.unlink(missing_ok=True)
        # An earlier pass must not stand for this attempt if it is interrupted.
        self.result.save(folder)
        print(f"=== {stage.name}: {stage.description}", flush=True)
        try:
            self._releases = [install_rabbitmq(version).release for version in stage.versions]
            self._start(checkout)
        except UnavailableError as error:
            self.result.notes.append(f"RabbitMQ {' or '.join(stage.versions)} is not available: {error}")
        except OSError as error:
            self.result.notes.append(str(error))

    def _start(self, checkout: Path) -> None:
        environment = {
            **os.environ,
            **self.stage.environment,
            "WARREN_TEST_RABBITMQ": " ".join(self.stage.versions),
            "PYTEST_ADDOPTS": shlex.quote(f"--junitxml={self._report}"),
        }
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(
                self.stage.command,
                cwd=checkout,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=None if self.stage.runs_alone else log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                preexec_fn=_prepare_signals,  # noqa: PLW1509 - the runner has one thread
            )

    def has_ended(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def finish(self) -> None:
        result = self.result
        result.seconds = time.time() - result.started_at
        if self.process is not None:
            result.status = self._read_status(self.process.returncode)
            result.releases = self._releases if result.counts.get("passed") else []
        if result.status == "FAILED":
            print(self._log.read_text(errors="replace"), end="")
        print(f"=== {result.name}: {result.status} in {format_time(result.seconds)}", flush=True)

    def _read_status(self, exit_status: int) -> str:
        if self.stage.has_tests:
            try:
                self.result.read_junit_report(self._report)
            except (OSError, ET.ParseError) as error:
                self.result.notes.append(f"Can't read the test report: {error}")
                return "FAILED"
        if exit_status:
            return "FAILED"
        if self.stage.has_tests and not self.result.counts["passed"]:
            return "NOT RUN"
        # Without a failure, the notes name missing programs.
        return "INCOMPLETE" if self.result.notes else "passed"


def run_stages(stages: Sequence[Stage], checkout: Path, commit: str, folder: Path) -> None:
    """Start the stages in order, even after a failure. Results, logs and JUnit reports go into `folder`.

    An interrupted stage is recorded as not run.
    """
    waiting = deque(stages)
    running: list[_Run] = []
    cpu_percents: deque[float] = deque(maxlen=_SAMPLES)
    try:
        while waiting or running:
            while waiting and _can_start(waiting[0], running, cpu_percents):
                running.append(_Run(waiting.popleft(), checkout, folder))
                cpu_percents.clear()
            cpu_percents.append(psutil.cpu_percent(_POLL_S))
            for run in [run for run in running if run.has_ended()]:
                running.remove(run)
                run.finish()
                if commit not in {UNCOMMITTED, find_commit(checkout)}:
                    print(f"Stopped, because the files no longer match commit {commit}. See `git status`.")
                    return
                run.result.save(folder)
    except KeyboardInterrupt:
        print("\nInterrupted. Waiting for the running stages to stop.", flush=True)
    finally:
        _stop_processes([run.process for run in running if run.process])


def _can_start(stage: Stage, running: Sequence[_Run], cpu_percents: Sequence[float]) -> bool:
    if stage.runs_alone or any(run.stage.runs_alone for run in running):
        return not running
    has_idle_time = len(cpu_percents) == _SAMPLES and mean(cpu_percents) < _BUSY_PERCENT
    return len(running) < _MIN_STAGES or (has_idle_time and len(running) < _MAX_STAGES)


def _prepare_signals() -> None:
    # Tests send these signals, which `nohup` and a shell's `&` make every descendant ignore.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, signal.SIG_DFL)
    request_signal_on_parent_exit(signal.SIGINT)


def _stop_processes(processes: Sequence[subprocess.Popen[bytes]]) -> None:
    """Interrupt the processes, so that pytest stops its brokers and servers."""
    for process in processes:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
    for process in processes:
        try:
            process.wait(120)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
