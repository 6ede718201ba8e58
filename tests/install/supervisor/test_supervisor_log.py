"""The supervisor's output, with its loop run in-process. Signals are tested in test_supervisor.py."""

import errno
import io
import json
import signal
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest

from dashboard.install.supervisor.loop import Supervisor
from dashboard.install.supervisor.output import Log
from dashboard.install.supervisor.plan import Child, ProcessPlan
from tests.support.simulated.misbehaving import Request, ServerConnection, misbehaving_server, respond_with

pytestmark = pytest.mark.timeout(120)


@pytest.fixture(autouse=True)
def _own_signals() -> Iterator[None]:
    """Restore the test process's signal handlers afterwards."""
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD)
    handlers = {number: signal.getsignal(number) for number in numbers}
    wakeup = signal.set_wakeup_fd(-1)
    yield
    signal.set_wakeup_fd(wakeup)
    for number, handler in handlers.items():
        signal.signal(number, handler)


def shell(name: str, script: str, **fields: Any) -> Child:
    return Child(name, ["sh", "-c", script], **fields)


def supervise(plan: ProcessPlan, enough: Callable[[str], bool]) -> list[str]:
    """Run a plan, press Ctrl-C once the log is `enough`, and return its lines."""

    class Screen(io.StringIO):
        def flush(self) -> None:
            if "Stopping." not in self.getvalue() and enough(self.getvalue()):
                signal.raise_signal(signal.SIGINT)

    with redirect_stdout(Screen()) as screen:
        assert Supervisor(plan).run() == 0
    return screen.getvalue().splitlines()


def test_url_is_printed_once_the_web_process_responds(tmp_path: Path) -> None:
    status, statuses = tmp_path / "up.json", []

    def starting(talk: ServerConnection, request: Request) -> None:
        statuses.append(json.loads(status.read_text()))
        respond_with({}, 200 if len(statuses) > 2 else 503)(talk, request)

    with misbehaving_server(starting) as web:
        children = [shell("web", "exec sleep 600")]
        plan = ProcessPlan(children, web.url, f"{web.url}/healthz", str(status), welcome=["Sign in as admin"])
        lines = supervise(plan, lambda log: "Press Ctrl-C to stop." in log)
    assert len(statuses) > 2
    assert (statuses[0]["address"], list(statuses[0]["children"])) == (web.url, ["web"])
    assert lines[1:4] == [
        f"warren │ Warren is at {web.url}",
        "warren │ Sign in as admin",
        "warren │ Press Ctrl-C to stop.",
    ]
    assert lines[-1].startswith("warren │ Stopped in ")
    assert not status.exists()


def test_exit_status_is_logged_after_the_childs_output(tmp_path: Path) -> None:
    children = [
        shell("fails", "printf 'no line end'; exit 3"),
        shell("killed", "kill -KILL $$"),
        Child("absent", [str(tmp_path / "absent")]),
    ]
    plan = ProcessPlan(children, "", "", str(tmp_path / "up.json"))
    lines = supervise(plan, lambda log: "fails exited" in log and "killed was" in log)
    exited = lines.index("warren │ fails exited with 3; restarting in 0.2 s.")
    assert "fails  │ no line end" in lines[:exited]
    assert "warren │ killed was killed by SIGKILL; restarting in 0.2 s." in lines
    assert "warren │ absent can't be started: No such file or directory; retrying in 0.2 s." in lines


def test_one_time_child_is_not_restarted_and_only_its_failure_is_reported(tmp_path: Path) -> None:
    children = [shell("passes", "echo ran", runs_once=True), shell("fails", "echo ran; exit 3", runs_once=True)]
    plan = ProcessPlan([*children, shell("again", "true")], "", "", str(tmp_path / "up.json"))
    lines = supervise(plan, lambda log: all(text in log for text in ("passes │", "fails exited", "restarting in 1 s")))
    assert sorted(line for line in lines if "passes" in line or "fails" in line) == [
        "fails  │ ran",
        "passes │ ran",
        "warren │ fails exited with 3. See its output above.",
    ]


def test_supervisor_runs_without_a_status_file(tmp_path: Path) -> None:
    polite = "trap 'echo bye; exit' TERM; echo here; while :; do sleep 0.1; done"
    children = [
        shell("polite", polite, patience_s=60, ends_last=True),
        shell("deaf", "trap '' TERM; echo here; exec sleep 600", patience_s=0.1),
    ]
    status = tmp_path / "gone" / "up.json"
    lines = supervise(ProcessPlan(children, "", "", str(status)), lambda log: log.count("│ here") == 2)
    assert lines[0] == f"warren │ {status} could not be written: No such file or directory."
    assert lines.index("warren │ Stopping.") < lines.index("polite │ bye")


def test_logging_survives_a_closed_terminal() -> None:
    class Terminal(io.StringIO):
        gone = False

        def isatty(self) -> bool:
            return True

        def write(self, text: str) -> int:
            if self.gone:
                raise OSError(errno.EIO, "Input/output error")
            return super().write(text)

    with redirect_stdout(Terminal()) as terminal:
        log = Log(["web", "beat"])
    log.write_child_output("web", b"one\r\ntw")
    log.write_child_output("beat", b"\xff\n")
    log.write_child_output("web", b"o\n")
    terminal.gone = True
    log.write_line("Stopping.")
    assert terminal.getvalue().splitlines() == [
        "\x1b[36mweb    │ \x1b[0mone",
        "\x1b[33mbeat   │ \x1b[0m\ufffd",
        "\x1b[36mweb    │ \x1b[0mtwo",
    ]
