"""Implements the `warren messages tail` command."""

import signal
import sys
import threading
from argparse import Namespace
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from brokers.core.units.plurals import format_message_count
from brokers.messages.tap import MAX_DURATION_S
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, escape_for_terminal, print_json, print_to_stderr


def print_tail(client: Client, options: Namespace) -> int:
    """Print messages to standard output, and everything else to standard error."""
    if options.duration > MAX_DURATION_S:
        raise CliError("--duration can be at most 1h.")
    path = f"/brokers/{client.find_broker_id(options.broker)}/tap"
    target = {"vhost": options.vhost, "kind": options.kind, "name": options.name or "amq.default"}
    plan = client.get(f"{path}/plan", **target)
    _print_coverage(plan)
    if command := plan["enable_command"]:
        print_to_stderr(f"To enable tracing, run on each node: {escape_for_terminal(command)}")
        print_to_stderr(f"To undo it: {escape_for_terminal(plan['disable_command'])}")
    for risk in plan["risks"]:
        print_to_stderr(f"Risk: {escape_for_terminal(risk)}")
    if options.dry_run or not plan["can_start"]:
        return int(not plan["can_start"])
    body = {"search": options.search, "count": options.count, "duration_s": options.duration, "reveal": options.reveal}
    events = client.stream_json_lines(path, target | body)
    status: dict[str, Any] = plan | {"state": "starting", "missed": 0}
    printed = 0
    try:
        with _interrupt_on_termination(), closing(events):
            for event in events:
                if "message" in event:
                    print_json(event["message"], indent=None)
                    sys.stdout.flush()
                    printed += 1
                elif "status" in event:
                    before = status
                    status = event["status"]
                    _print_changes(before, status)
    except KeyboardInterrupt:
        missed = f", and missed at least {status['missed']:,}" if status["missed"] else ""
        print_to_stderr(f"Stopped. Printed {format_message_count(printed)}{missed}.")
        raise
    if status["state"] != "ended":
        raise CliError("The connection to Warren ended, which stopped the tap.")
    return int(status["failed"] or bool(status["missed"]))


def _print_coverage(plan: Json) -> None:
    print_to_stderr(escape_for_terminal(plan["summary"]))
    for blind_spot in plan["blind_spots"]:
        print_to_stderr(f"Not shown: {escape_for_terminal(blind_spot)}")


def _print_changes(before: Json, status: Json) -> None:
    if status["state"] == "ended":
        print_to_stderr(escape_for_terminal(status["end_reason"]))
        if before["state"] == "running" or status["received"]:
            at_least = "at least " if status["failed"] and status["missed"] else ""
            print_to_stderr(
                f"Received {format_message_count(status['received'])}: {status['shown']:,} printed, "
                f"{status['not_matching']:,} not matching, {at_least}{status['missed']:,} missed."
                f"{_describe_gaps(status)}"
            )
        return
    if any(before[name] != status[name] for name in ("summary", "blind_spots")):
        _print_coverage(status)
    if before["state"] != status["state"]:
        print_to_stderr("Watching. Press Ctrl-C to stop.")
    if status["missed"] > before["missed"]:
        missed = f"{status['missed']:,} of {format_message_count(status['received'])}"
        print_to_stderr(f"Can’t keep up: missed {missed}.{_describe_gaps(status)}")


def _describe_gaps(status: Json) -> str:
    seconds = status["unbound_s"]
    return f" To spare the broker, the tap also skipped {seconds:,} s of traffic." if seconds else ""


@contextmanager
def _interrupt_on_termination() -> Iterator[None]:
    """Treat `timeout`, `docker stop` and a closed terminal like Ctrl-C, so that the tap is audited as stopped."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    # Windows has no SIGHUP, and nohup ignores it.
    names = {"SIGTERM", "SIGHUP"}
    fatal = [one for one in signal.Signals if one.name in names and signal.getsignal(one) == signal.SIG_DFL]
    for number in fatal:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in fatal:
            signal.signal(number, signal.SIG_DFL)
