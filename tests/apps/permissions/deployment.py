"""Installs and runs all the applications, and reads what they completed."""

import os
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from pika.exceptions import ChannelClosedByBroker

from tests.apps.builds import ROOT, install_libraries, install_python
from tests.apps.permissions.catalog import APPLICATIONS
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

VHOST = "company"
_PATIENCE_S = 150


@cache
def install_program(program: str) -> str:
    """Install a program's libraries, and return its executable."""
    if not program.startswith("venv:"):
        install_libraries(program)
        return program
    name = program.removeprefix("venv:")
    try:
        return install_python(Path(__file__).parent / "clients" / f"requirements-{name}.txt")
    except UnavailableError as error:
        skip_unavailable(f"{name}. {error}")


class Deployment:
    """One run of all the applications. Each has a subfolder with its `calls` and `output`."""

    def __init__(self, rabbit: TestBroker, folder: Path, hostname: str, *, fails: bool = False) -> None:
        self._rabbit, self._folder, self._hostname, self._fails = rabbit, folder, hostname, fails
        self._processes: list[tuple[str, subprocess.Popen[bytes]]] = []

    @contextmanager
    def running(self) -> Iterator[Deployment]:
        try:
            for user in APPLICATIONS:
                self._start(user)
            yield self
        finally:
            self._stop()

    def wait_for_work(self) -> str:
        """Wait for the normal work, then for any error paths. Return a description of what didn't complete."""
        # An application that sends all its orders at startup either fails or succeeds in one run.
        healthy = {
            user: Counter(app.healthy) for user, app in APPLICATIONS.items() if not (self._fails and app.objects)
        }
        problems = self._wait(healthy)
        if self._fails:
            for user in APPLICATIONS:
                (self._folder / user / "FAIL").touch()
            failing = {user: Counter(app.failing) + Counter(app.failed_messages) for user, app in APPLICATIONS.items()}
            problems = problems | self._wait(failing)
        return "\n".join(problems.values())

    def _wait(self, wanted: dict[str, Counter[str]]) -> dict[str, str]:
        deadline = time.monotonic() + scale_timeout(_PATIENCE_S)
        while True:
            missing = {user: wanted.get(user, Counter()) - self._count_work(user) for user in APPLICATIONS}
            broken = {user for user, process in self._processes if process.poll() is not None}
            broken |= {user for user in wanted if "ACCESS_REFUSED" in self._read(user, "output")}
            waiting = {user for user in wanted if missing[user]}
            if waiting <= broken or time.monotonic() > deadline:
                return {
                    user: f"{user} {'broke' if user in broken else 'timed out'}, missing {list(missing[user])}:\n"
                    + self._read(user, "output")[-1500:]
                    for user in sorted(waiting | broken)
                }
            time.sleep(2)

    def _count_work(self, user: str) -> Counter[str]:
        work = Counter(self._read(user, "calls").splitlines())
        for queue in APPLICATIONS[user].failed_messages if self._fails else ():
            with self._rabbit.connect(VHOST) as connection:
                try:
                    work[queue] = connection.channel().queue_declare(queue, passive=True).method.message_count
                except ChannelClosedByBroker as error:
                    if error.reply_code != 404:
                        raise
        return work

    def _read(self, user: str, name: str) -> str:
        return (self._folder / user / name).read_text(errors="replace")

    def _start(self, user: str) -> None:
        app, folder = APPLICATIONS[user], self._folder / user
        folder.mkdir(parents=True)
        (folder / "calls").touch()
        if not self._fails:
            (folder / "FIXED").touch()
        environment = {
            "PATH": os.environ["PATH"],
            "APP_BROKER": f"amqp://{user}:secret@127.0.0.1:{urlsplit(self._rabbit.amqp).port}/{VHOST}",
            "APP_DIRECTORY": str(folder),
            "APP_HOSTNAME": self._hostname,
            "APP_OBJECTS": app.objects,
        }
        with (folder / "output").open("ab") as output:
            for program, *arguments in app.commands:
                command = [install_program(program), *arguments]
                process = subprocess.Popen(
                    command, env=environment, cwd=ROOT, stdout=output, stderr=output, start_new_session=True
                )
                self._processes.append((user, process))

    def _stop(self) -> None:
        """Stop the processes like pods: SIGTERM, and SIGKILL after a grace period."""
        deadline = time.monotonic() + 10
        for _, process in self._processes:
            process.terminate()
        for _, process in self._processes:
            with suppress(subprocess.TimeoutExpired):
                process.wait(max(0, deadline - time.monotonic()))
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
