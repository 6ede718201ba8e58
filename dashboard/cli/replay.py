"""Runs the `warren replay` command against a remote Warren server."""

from __future__ import annotations

from argparse import Namespace
from typing import Final

from brokers import clock
from dashboard.cli.client import Client, Json
from dashboard.cli.output import CliError, print_json, print_to_stderr
from dashboard.cli.reports import (
    REPLAY_COUNTS,
    describe_dry_run,
    describe_failed_replay,
    has_dry_run_failed,
    has_wait_failed,
    is_outcome_pending,
)

_FIELDS: Final = (
    "vhost",
    "queue",
    "to_queue",
    "to_exchange",
    "to_own_queue",
    "key",
    "to_vhost",
    "first",
    "rate",
    "often",
)
_FINISHED: Final = frozenset({"done", "failed", "cancelled"})
_REPORT_EVERY_S: Final = 10.0


def run(client: Client, options: Namespace) -> int:
    body = {name: getattr(options, name) for name in _FIELDS} | {"broker_id": client.find_broker_id(options.broker)}
    if options.rate is not None and not 0 < options.rate < float("inf"):
        raise CliError("--rate must be a number greater than 0.")
    if options.to_broker is not None:
        body["to_broker_id"] = client.find_broker_id(options.to_broker)
    # Older servers reject these fields.
    if options.pause_on_failures or options.max_backlog is not None:
        body |= {"pause_on_failures": options.pause_on_failures, "max_backlog": options.max_backlog}
    if options.dry_run:
        report = client.post("/replays", body | {"dry_run": True})
        print_json(report, indent=None)
        for line in describe_dry_run(report):
            print_to_stderr(line)
        return int(has_dry_run_failed(report))
    if options.confirmation:
        body["confirmation"] = options.confirmation
    replay_id = client.post("/replays", body)["id"]
    url = f"{client.url}/replays/{replay_id}"
    try:
        print_to_stderr(f"Started replay {replay_id} on {options.broker}: {url}")
        replay = _wait_for_replay(client, replay_id, options.wait)
    except (KeyboardInterrupt, CliError):
        print_to_stderr(f"Replay {replay_id} continues in Warren. To check or cancel it, use {url}")
        raise
    outcome = replay.get("outcome", "unknown")
    if "outcome_summary" in replay:
        print_to_stderr(replay["outcome_summary"])
    print_json({name: replay["counts"][name] for name in REPLAY_COUNTS} | {"outcome": outcome}, indent=None)
    lines = describe_failed_replay(replay_id, replay["state"], replay["sentence"], replay["counts"], url)
    for line in lines:
        print_to_stderr(line)
    return int(bool(lines) or has_wait_failed(outcome, options.wait))


def _wait_for_replay(client: Client, replay_id: int, wait: int | None) -> Json:
    """Wait for a replay to finish and return it, printing progress at most every ten seconds."""
    last_note, noted_at = "", clock.monotonic()
    statuses = client.poll_job_status(f"/replays/{replay_id}")
    while (replay := next(statuses))["state"] not in _FINISHED:
        if replay["state"] == "paused" and replay["sentence"]:
            return replay  # it paused itself
        note = _describe_progress(replay)
        if note != last_note and clock.monotonic() - noted_at > _REPORT_EVERY_S:
            print_to_stderr(note)
            last_note, noted_at = note, clock.monotonic()
    ended_at = clock.monotonic()
    while is_outcome_pending(
        replay.get("outcome", ""), clock.monotonic() - ended_at, wait, is_watching=replay.get("watching", False)
    ):
        replay = next(statuses)
    return replay


def _describe_progress(replay: Json) -> str:
    if replay["state"] == "queued":
        return "The replay is waiting for a worker. Check that Warren's jobs process is running."
    if replay["state"] == "paused":
        return "The replay is paused. You can resume it on its page."
    counts = replay["counts"]
    total = "" if counts["total"] is None else f" of {counts['total']:,}"
    return f"Sent {counts['sent']:,}{total}. {replay['sentence']}".strip()
