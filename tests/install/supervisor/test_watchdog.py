"""The supervisor distinguishes a hung child from a slow one. These children are small scripts with a short limit."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from dashboard.common.process_checks import liveness
from dashboard.install.supervisor import watchdog
from dashboard.install.supervisor.portability import CpuState
from dashboard.shell.live.threads import run_in_thread
from tests.install.supervisor.test_supervisor import SLEEPS, SupervisorRun, supervise
from tests.support.clock import Clock

__all__ = ["supervise"]

Supervise = Callable[..., SupervisorRun]

LIMIT_S = 3
WATCHED = {"hung_after_s": LIMIT_S, "patience_s": 0.5}
REPORTING = """
import ctypes, itertools, os, pathlib, resource, time
from dashboard.common.process_checks import liveness, probe_results
liveness.REPORT_INTERVAL_S = 0.1
liveness.STALLED_S = 600
liveness.record_loop("main")
time.sleep(1)
print("running", flush=True)
"""
IDLE = REPORTING + "time.sleep(600)"


@pytest.fixture
def watched(clock: Clock) -> Iterator[tuple[watchdog.Watchdog, int]]:
    """A watchdog with a limit of 60 s, and the write end of its pipe."""
    reading, writing = os.pipe()
    yield watchdog.Watchdog(os.getpid(), reading, 60), writing
    os.close(reading)
    os.close(writing)


@pytest.mark.parametrize(
    ("report", "read_state", "expected_s", "reason"),
    [
        pytest.param(b"\n", lambda _: CpuState(0, is_busy=False), 60, "not responded", id="deadlock"),
        pytest.param(b"\n", lambda now: CpuState(now, is_busy=True), 60, "not responded", id="endless loop"),
        pytest.param(b"\n", lambda now: CpuState(now / 10, is_busy=True), 600, "not responded", id="busy machine"),
        pytest.param(b"\n", lambda _: None, 240, "not responded", id="busy machine without proc"),
        pytest.param(b"", lambda _: CpuState(0, is_busy=False), 300, "not started", id="start"),
        pytest.param(b"Stuck.\n", lambda _: CpuState(0, is_busy=False), 60, "s: Stuck.", id="problem"),
    ],
)
def test_only_time_in_which_the_child_could_run_counts(
    watched, clock, monkeypatch, report, read_state, expected_s, reason
):
    watcher, pipe = watched
    monkeypatch.setattr(watchdog, "read_cpu_state", lambda _: read_state(clock.monotonic()))
    monkeypatch.setattr(os, "getloadavg", lambda: (4 * os.cpu_count(),) * 3)
    os.write(pipe, report)
    started = clock.monotonic()
    while not (found := watcher.check()):
        clock.advance(1)
        # The wall clock jumps too.
        clock.freeze(clock.now_ms + 3_600_000)
    assert reason in found
    assert clock.monotonic() - started == pytest.approx(expected_s, abs=10)


def test_loop_is_stuck_after_elapsed_time_but_not_after_a_clock_change(
    clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = liveness.Liveness()
    monkeypatch.setattr(liveness, "_liveness", state)
    monkeypatch.setattr(state, "_is_database_responding", lambda: True)
    liveness.record_loop("beat")
    liveness.record_loop("monitor", extra_s=600)
    clock.freeze(clock.now_ms + 3_600_000)
    assert state.find_problem() == ""
    clock.advance(20)
    assert state.find_problem() == "The beat loop is stuck."


@pytest.mark.django_db
async def test_any_finished_live_update_counts_as_progress(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    state = liveness.Liveness()
    monkeypatch.setattr(liveness, "_liveness", state)
    await run_in_thread(lambda: clock.advance(100))
    assert state.deadlines["live update"] > clock.monotonic()


@pytest.mark.faults
def test_frozen_child_is_replaced_without_leaking_files(supervise: Supervise) -> None:
    run = supervise(("worker", IDLE, WATCHED), ("other", SLEEPS))
    run.wait_for("running")
    supervisor = psutil.Process(run.process.pid)
    files = supervisor.num_fds()
    os.kill(run.get_child_pid("worker"), signal.SIGSTOP)
    run.wait_for("running", times=2)
    assert run.log.count("Restarting") == run.log.count("Restarting worker, which has not responded for") == 1
    assert min(supervisor.num_fds() for _ in range(1000)) <= files


@pytest.mark.faults
@pytest.mark.parametrize("hang", ["ctypes.PyDLL(None).pause()", "any(itertools.repeat(0))"], ids=["deadlock", "loop"])
def test_stack_is_logged_even_if_the_interpreter_is_blocked(supervise: Supervise, hang: str) -> None:
    run = supervise(("worker", f"{REPORTING}def hang_here():\n while True: {hang}\nhang_here()", WATCHED))
    run.wait_for("running", times=2)
    assert "Restarting worker, which has not responded for" in run.log
    assert "in hang_here" in run.log


@pytest.mark.faults
def test_suspended_machine_restarts_nothing(supervise: Supervise) -> None:
    run = supervise(("worker", IDLE, WATCHED | {"hung_after_s": 5}))
    run.wait_for("running")
    pids = (run.process.pid, run.get_child_pid("worker"))
    # The supervisor reads the last report before it stops, and wakes up before the child.
    for pid in reversed(pids):
        os.kill(pid, signal.SIGSTOP)
        time.sleep(1.2)
    time.sleep(8)
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
        time.sleep(0.2)
    time.sleep(2)
    assert "Restarting" not in run.log


@pytest.mark.faults
def test_slow_start_full_disk_and_busy_core_restart_nothing(supervise: Supervise, tmp_path: Path) -> None:
    seconds = 3 * LIMIT_S
    slow = f"import time; time.sleep({seconds})\n{IDLE}"
    full = (
        f"{REPORTING}resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))\nliveness.STALLED_S = 1\n"
        f"while True: probe_results.write_result(pathlib.Path('{tmp_path}'), 'main', 'live'); time.sleep(0.2)"
    )
    spin = (
        f"import os, time; os.sched_setaffinity(0, [{min(os.sched_getaffinity(0))}])\n"
        f"end = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass\n"
    )
    # This child sends no report while it competes for its core at the lowest priority.
    report = "os.write(int(os.environ['_WARREN_LIVENESS_PIPE']), b'\\n')"
    starved = f"import os; {report}; os.nice(19)\n{spin}print('done')\nwhile True: {report}; time.sleep(0.2)"
    run = supervise(
        ("slow", slow, WATCHED), ("full", full, WATCHED), ("starved", starved, WATCHED), ("hog", spin + SLEEPS)
    )
    run.wait_for("running", times=2)
    run.wait_for("done")
    assert "Probes will fail" in run.log
    assert "restarting" not in run.log.lower()
