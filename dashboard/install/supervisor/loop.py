"""The supervisor's main loop: logs the children's output, restarts them, and stops them on a signal."""

import http.client
import json
import os
import selectors
import signal
from contextlib import suppress
from logging import ERROR
from pathlib import Path
from urllib.parse import urlsplit

from brokers.core import clock
from dashboard.core.config.heap import import_permanently
from dashboard.install.supervisor.children import ChildProcess, describe_exit
from dashboard.install.supervisor.output import Log
from dashboard.install.supervisor.plan import ProcessPlan, build_child_environment

_READ = 64 * 1024
_READY_EVERY_S = 0.25
_LOOK_EVERY_S = 0.2
# How long to wait for the extra processes before printing the welcome message anyway.
_READY_PATIENCE_S = 60
_LAST_AFTER_S = 1.5


class Supervisor:
    """Keeps the child processes of a `ProcessPlan` running until it receives SIGINT, SIGTERM or SIGHUP."""

    def __init__(self, plan: ProcessPlan) -> None:
        self.plan = plan
        self.log = Log([child.name for child in plan.children], as_json=plan.json_logs)
        self.running = [ChildProcess(child) for child in plan.children]
        self._selector = selectors.DefaultSelector()
        self._environment = build_child_environment()
        self._ending = False
        self._preloading = False
        self._ready = not plan.ready_url
        self._ask_at = 0.0
        self._begun = 0.0

    def run(self) -> int:
        """Run the children until a stop signal, then stop them and return 0. Raises InChild in a forked child."""
        pid = os.getpid()
        wake, signalled = os.pipe()
        os.set_blocking(signalled, False)
        os.set_blocking(wake, False)
        signal.set_wakeup_fd(signalled)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: self._request_stop())
        signal.signal(signal.SIGCHLD, lambda *_: None)
        self._selector.register(wake, selectors.EVENT_READ, None)
        try:
            # These children don't need the preload, so they boot during it.
            self._start_scheduled_children([running for running in self.running if not running.child.forked])
            self._preload()
            self._begun = clock.monotonic()
            while not self._ending:
                self._start_scheduled_children(self.running)
                self._print_welcome_if_ready()
                self._read_available_output(self._compute_select_timeout())
                self._restart_exited_children()
                self._stop_hung_children()
        finally:
            if os.getpid() == pid:
                self._stop_all_children()
                Path(self.plan.status_file).unlink(missing_ok=True)
            else:
                self._close_inherited_descriptors(wake, signalled)
        return 0

    def _close_inherited_descriptors(self, *descriptors: int) -> None:
        self._selector.close()
        for descriptor in descriptors:
            os.close(descriptor)
        for running in self.running:
            running.close_pipes()

    def _request_stop(self) -> None:
        self._ending = True
        if self._preloading:
            self._preloading = False
            raise KeyboardInterrupt

    def _preload(self) -> None:
        """Import the modules that forked children share. This takes seconds, so a stop signal interrupts it."""
        if self._ending or not self.plan.preload or not any(child.forked for child in self.plan.children):
            return
        try:
            self._preloading = True
            import_permanently(self.plan.preload)
            self._preloading = False
        except BaseException:
            self._preloading = False
            # An interrupted import can raise any exception.
            if not self._ending:
                raise

    def _start_scheduled_children(self, children: list[ChildProcess]) -> None:
        now = clock.monotonic()
        due = [running for running in children if running.is_due_to_start(now)]
        for running in due:
            try:
                output = running.start(self._environment)
            except OSError as error:
                # There may be too many processes, or an upgrade may be in progress. Keep the other children running.
                wait = running.schedule_restart()
                self.log.write_line(
                    f"{running.child.name} can't be started: {error.strerror}; retrying in {wait:g} s.", ERROR
                )
                continue
            self._selector.register(output, selectors.EVENT_READ, running)
        if due:
            self._write_status()

    def _compute_select_timeout(self) -> float:
        now = clock.monotonic()
        moments = [running.due_at for running in self.running if running.due_at is not None and running.due_at > now]
        if any(running.due_at is not None and running.child.after_file for running in self.running):
            moments.append(now + _LOOK_EVERY_S)
        if not self._ready:
            moments.append(self._ask_at)
        # SIGCHLD wakes the loop when a child exits. The one-second limit covers a missed signal and hangs.
        return max(0.0, min([1.0, *(moment - now for moment in moments)]))

    def _read_available_output(self, seconds: float) -> None:
        for key, _events in self._selector.select(seconds):
            if key.data is None:
                with suppress(BlockingIOError):
                    os.read(key.fd, 4096)
                continue
            self._read_child_output(key.fd, key.data)

    def _read_child_output(self, descriptor: int, running: ChildProcess) -> None:
        """Read and log a child's pending output. Stop watching its pipe once the child has closed it."""
        while True:
            try:
                content = os.read(descriptor, _READ)
            except BlockingIOError:
                return
            if not content:
                self._selector.unregister(descriptor)
                self.log.flush_partial_line(running.child.name)
                return
            self.log.write_child_output(running.child.name, content)
            if len(content) < _READ:
                return

    def _restart_exited_children(self) -> None:
        for running in self.running:
            code = running.get_exit_code()
            if code is None or self._ending:
                continue
            self._drain_output(running)
            # The child's subprocesses must not keep running next to its replacement.
            running.kill_process_group()
            if running.child.runs_once:
                running.forget_process()
                self._write_status()
                if code:
                    self.log.write_line(f"{running.child.name} {describe_exit(code)}. See its output above.", ERROR)
                continue
            wait = running.schedule_restart()
            self.log.write_line(f"{running.child.name} {describe_exit(code)}; restarting in {wait:g} s.", ERROR)

    def _stop_hung_children(self) -> None:
        for running in self.running:
            if reason := running.stop_if_hung():
                self.log.write_line(f"Restarting {running.child.name}, which {reason}", ERROR)

    def _drain_output(self, running: ChildProcess) -> None:
        if running.output_pipe is None:
            return
        descriptor = running.output_pipe.fileno()
        if descriptor in self._selector.get_map():
            self._read_child_output(descriptor, running)
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)
            self.log.flush_partial_line(running.child.name)

    def _print_welcome_if_ready(self) -> None:
        if self._ready or clock.monotonic() < self._ask_at:
            return
        self._ask_at = clock.monotonic() + _READY_EVERY_S
        waiting = bool(self.plan.ready_file) and not Path(self.plan.ready_file).exists()
        given_up = clock.monotonic() - self._begun > _READY_PATIENCE_S
        self._ready = (not waiting or given_up) and _is_responding(self.plan.ready_url)
        if self._ready:
            late = ["Some processes are not ready yet. See their output above."] if waiting else []
            for line in [
                "",
                f"Warren is at {self.plan.address}",
                *self.plan.welcome,
                *late,
                "Press Ctrl-C to stop.",
                "",
            ]:
                self.log.write_line(line)

    def _write_status(self) -> None:
        children = {running.child.name: running.process.pid for running in self.running if running.process is not None}
        path = Path(self.plan.status_file)
        fresh = path.with_suffix(".new")
        try:
            fresh.write_text(json.dumps({"pid": os.getpid(), "address": self.plan.address, "children": children}))
            fresh.replace(path)
        except OSError as error:
            # The status file is only informational, so keep running.
            self.log.write_line(f"{path} could not be written: {error.strerror}.")

    def _stop_all_children(self) -> None:
        """Send SIGTERM, then SIGKILL after each child's grace period, and log the children's remaining output."""
        # A first password is shown only once, so it is shown even if nothing was ever ready.
        for line in self.plan.welcome if not self._ready else ():
            self.log.write_line(line)
        self.log.write_line("Stopping.")
        begun = clock.monotonic()
        waiting = [running for running in self.running if running.child.ends_last]
        for running in self.running:
            if running not in waiting:
                running.send_signal(signal.SIGTERM)
        while alive := [
            running for running in self.running if running.process is not None and running.get_exit_code() is None
        ]:
            self._read_available_output(0.05)
            passed = clock.monotonic() - begun
            if waiting and (passed > _LAST_AFTER_S or all(running in waiting for running in alive)):
                for running in waiting:
                    running.send_signal(signal.SIGTERM)
                waiting = []
            for running in alive:
                if passed > running.child.patience_s:
                    running.send_signal(signal.SIGKILL)
        for running in self.running:
            self._drain_output(running)
            running.kill_process_group()
        self.log.write_line(f"Stopped in {clock.monotonic() - begun:.1f} s.")


def _is_responding(url: str) -> bool:
    parts = urlsplit(url)
    # Avoid urllib.request, which would use a proxy from the environment.
    connection = http.client.HTTPConnection(parts.hostname or "127.0.0.1", parts.port, timeout=0.5)
    try:
        connection.request("GET", parts.path, headers={"Host": "localhost"})
        return connection.getresponse().status == http.HTTPStatus.OK
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()
