"""The supervisor restarts its children, prefixes their output, and stops them when it exits."""

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
import pytest

from dashboard.install.supervisor.children import LONGEST_WAIT_S, compute_restart_delay
from dashboard.install.supervisor.plan import Child, ProcessPlan, write_plan_to_pipe
from dashboard.install.supervisor.processes import get_local_url
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.processes import is_process_alive, list_process_tree

ROOT = Path(__file__).resolve().parents[3]
SLEEPS = "import time; print('here', flush=True); time.sleep(600)"
STUBBORN = (
    "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('stubborn', flush=True); time.sleep(600)"
)
HAS_A_CHILD = (
    "import subprocess, sys, time; subprocess.Popen([sys.executable, '-c', 'import time; time.sleep(600)']);"
    "print('two', flush=True); time.sleep(600)"
)


@dataclass
class SupervisorRun:
    """A supervisor and what it printed."""

    process: subprocess.Popen[str]
    status: Path
    lines: list[str] = field(default_factory=list)

    @property
    def log(self) -> str:
        """The output so far."""
        return "".join(self.lines)

    def wait_for(self, text: str, times: int = 1) -> None:
        """Wait until `text` has been printed `times` times."""
        wait_until(lambda: self.log.count(text) >= times, 40, f"{text!r} is printed", lambda: self.log)

    def get_child_pid(self, name: str) -> int:
        """Return a child's process ID from the status file."""
        return int(json.loads(self.status.read_text())["children"][name])


@pytest.fixture
def supervise(tmp_path: Path) -> Iterator[Callable[..., SupervisorRun]]:
    """Return a function that runs children (name, Python code, further fields of Child) under a supervisor."""
    runs: list[SupervisorRun] = []

    def start(
        *children: tuple[str, str] | tuple[str, str, dict[str, object]], preload: str = "", **environment: str
    ) -> SupervisorRun:
        status = tmp_path / f"up-{len(runs)}.json"
        plan = ProcessPlan(
            children=[
                Child(**{"name": name, "argv": [sys.executable, "-c", code], **(rest[0] if rest else {})})  # type: ignore[arg-type]
                for name, code, *rest in children
            ],
            address="http://127.0.0.1:1",
            ready_url="http://127.0.0.1:1/healthz",
            status_file=str(status),
            welcome=["Sign in as admin with the password hush"],
            preload=preload,
        )
        descriptor = write_plan_to_pipe(plan)
        process = subprocess.Popen(
            [sys.executable, "-m", "dashboard.install.supervisor", str(descriptor)],
            pass_fds=(descriptor,),
            cwd=ROOT,
            env={**os.environ, **environment},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        os.close(descriptor)
        run = SupervisorRun(process, status)
        threading.Thread(target=lambda: run.lines.extend(process.stdout or ()), daemon=True).start()
        runs.append(run)
        return run

    yield start
    for run in runs:
        if run.process.poll() is None:
            run.process.send_signal(signal.SIGTERM)
            run.process.wait(scale_timeout(15))


def test_printed_url_is_reachable_from_this_machine(settings: Any) -> None:
    for host, told in (("0.0.0.0", "127.0.0.1"), ("::", "[::1]"), ("fd00::5", "[fd00::5]"), ("rabbit", "rabbit")):
        settings.WARREN_HOST = host
        assert get_local_url() == f"http://{told}:{settings.WARREN_PORT}"


def test_restart_delay_grows_up_to_a_limit() -> None:
    waits = [compute_restart_delay(restarts) for restarts in range(12)]
    assert waits == sorted(waits)
    assert waits[0] < 1
    assert waits[-1] == LONGEST_WAIT_S


def test_crashing_child_is_restarted_with_backoff(supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(("brief", "print('hello', flush=True); raise SystemExit(3)"), ("steady", SLEEPS))
    run.wait_for("brief  │ hello", times=3)
    run.wait_for("brief exited with 3", times=3)
    run.wait_for("steady │ here")
    assert "brief exited with 3; restarting in 0.2 s." in run.log
    assert "brief exited with 3; restarting in 1 s." in run.log
    assert "brief exited with 3; restarting in 2 s." in run.log
    assert run.log.count("steady │ here") == 1


def test_child_output_can_be_forwarded_without_a_prefix(supervise: Callable[..., SupervisorRun]) -> None:
    code = "import sys, time; print('{}', flush=True); print('warning', file=sys.stderr); time.sleep(600)"
    run = supervise(("worker", code, {"raw_stdout": True}))
    run.wait_for("worker │ warning")
    assert "{}\n" in run.lines


def test_unforked_children_start_during_the_preload_which_ctrl_c_interrupts(supervise, tmp_path):
    (tmp_path / "slow.py").write_text("import time; print('importing', flush=True); time.sleep(600)")
    run = supervise(("broker", SLEEPS), ("web", SLEEPS, {"forked": True}), preload="slow", PYTHONPATH=str(tmp_path))
    run.wait_for("importing")
    broker = psutil.Process(run.get_child_pid("broker"))
    run.process.send_signal(signal.SIGINT)
    run.wait_for("Stopped in")
    assert run.process.wait() == 0
    assert not is_process_alive(broker)
    assert "password hush" in run.log


def test_killed_child_is_restarted(supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(("worker", SLEEPS))
    run.wait_for("here")
    first = run.get_child_pid("worker")
    os.kill(first, signal.SIGKILL)
    run.wait_for("here", times=2)
    assert "worker was killed by SIGKILL" in run.log
    assert run.get_child_pid("worker") != first


def test_child_that_fails_to_start_is_retried(supervise: Callable[..., SupervisorRun], tmp_path: Path) -> None:
    # This happens while a new version is being installed.
    program = tmp_path / "python"
    run = supervise(("late", SLEEPS, {"argv": [str(program), "-c", SLEEPS]}), ("steady", SLEEPS))
    run.wait_for("late can't be started: No such file or directory; retrying in 1 s.")
    program.symlink_to(sys.executable)
    run.wait_for("late   │ here")
    assert run.log.count("steady │ here") == 1


def test_orphans_of_a_dead_child_are_killed(supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(("family", HAS_A_CHILD))
    run.wait_for("two")
    (grandchild,) = psutil.Process(run.get_child_pid("family")).children()
    os.kill(run.get_child_pid("family"), signal.SIGKILL)
    wait_until(lambda: not is_process_alive(grandchild), 20, "the grandchild is gone", lambda: run.log)
    run.wait_for("two", times=2)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_stop_signal_ends_all_processes(number: signal.Signals, supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(("plain", SLEEPS), ("stubborn", STUBBORN, {"patience_s": 0.5}), ("family", HAS_A_CHILD))
    for text in ("here", "stubborn │ stubborn", "two"):
        run.wait_for(text)
    everybody = list_process_tree(run.process.pid)
    assert len(everybody) == 5
    run.process.send_signal(number)
    assert run.process.wait(scale_timeout(15)) == 0
    assert not [one for one in everybody if is_process_alive(one)]
    assert not run.status.exists()


@pytest.mark.faults
def test_children_exit_when_the_supervisor_is_killed(supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(("plain", SLEEPS), ("stubborn", STUBBORN))
    for text in ("here", "stubborn │ stubborn"):
        run.wait_for(text)
    everybody = list_process_tree(run.process.pid)
    run.process.kill()
    run.process.wait(scale_timeout(15))
    wait_until(lambda: not any(map(is_process_alive, everybody)), 20, "every process is gone")


def test_initial_password_is_printed_even_if_startup_stalls(
    supervise: Callable[..., SupervisorRun],
) -> None:
    run = supervise(("one", SLEEPS))
    run.wait_for("here")
    assert "hush" not in run.log
    run.process.send_signal(signal.SIGTERM)
    run.process.wait(scale_timeout(15))
    run.wait_for("Sign in as admin with the password hush")


def test_child_process_can_be_configured_to_stop_last(supervise: Callable[..., SupervisorRun]) -> None:
    says_so = (
        "import signal, sys, time\n"
        "def end(*_):\n    print('ending', flush=True); sys.exit()\n"
        "signal.signal(signal.SIGTERM, end); print('there', flush=True); time.sleep(600)"
    )
    run = supervise(("broker", says_so, {"ends_last": True}), ("shop", says_so))
    run.wait_for("there", times=2)
    run.process.send_signal(signal.SIGINT)
    run.process.wait(scale_timeout(15))
    run.wait_for("Stopped in")
    assert run.log.index("shop   │ ending") < run.log.index("broker │ ending")


def test_child_process_can_wait_for_a_file_before_starting(
    supervise: Callable[..., SupervisorRun], tmp_path: Path
) -> None:
    opened = tmp_path / "open"
    run = supervise(
        (
            "first",
            (
                f"import pathlib, time; time.sleep(0.5); print('opens', flush=True);"
                f"pathlib.Path({str(opened)!r}).touch(); time.sleep(600)"
            ),
        ),
        ("second", SLEEPS, {"after_file": str(opened)}),
    )
    run.wait_for("second │ here")
    assert run.log.index("opens") < run.log.index("second │ here")


def test_startup_secrets_are_not_passed_to_children(supervise: Callable[..., SupervisorRun]) -> None:
    shows = (
        "import os, time; print(sorted(n for n in os.environ if n.startswith('WARREN_')), flush=True); time.sleep(600)"
    )
    run = supervise(("web", shows), WARREN_ADMIN_PASSWORD="hidden", WARREN_BROKERS="http://u:p@h", WARREN_PORT="8123")
    run.wait_for("'WARREN_PORT'")
    assert "WARREN_ADMIN_PASSWORD" not in run.log
    assert "WARREN_BROKERS" not in run.log


def test_overlong_output_lines_are_split(supervise: Callable[..., SupervisorRun]) -> None:
    run = supervise(
        (
            "loud",
            (
                "import sys, time; sys.stdout.write('x' * 200_000); sys.stdout.write('\\nlast'); sys.stdout.flush();"
                "time.sleep(1); sys.exit()"
            ),
        ),
    )
    run.wait_for("loud   │ last")
    # The child restarts soon and prints the same output again.
    first = run.lines[: run.lines.index("loud   │ last\n")]
    assert max(map(len, first)) < 140_000
    assert sum(line.count("x") for line in first if line.startswith("loud")) == 200_000
