"""Implements the `warren replay` command."""

from argparse import Namespace
from collections.abc import Iterator
from typing import Final

from brokers.core import clock
from brokers.core.units.plurals import format_message_count
from dashboard.integrations.cli.arguments import ALLOW_POLICY_HINT
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_json, print_to_stderr

# The options that have the same name in the REST API.
_FIELDS: Final = (
    "vhost",
    "queue",
    "to_queue",
    "to_exchange",
    "to_own_queue",
    "to_original_exchange",
    "key",
    "to_vhost",
    "first",
    "rate",
    "often",
    "keep_routing_key",
    "pause_on_failures",
    "max_backlog",
    "allow_policy",
)
_FINISHED: Final = frozenset({"done", "failed", "cancelled"})
_REPORT_EVERY_S: Final = 10.0
_EMPTY_GROUP: Final = "No message is in that failure group. The `queue` command lists the keys."
_COUNTS: Final = (
    "sent",
    "in_doubt",
    "unroutable",
    "held",
    "left",
    "came_back",
    "to_inbox",
    "sent_before",
    "missing",
)
_ENDINGS: Final = {"failed": "failed", "cancelled": "was canceled", "paused": "is not finished"}
_UNDELIVERED: Final = {
    "in_doubt": "in doubt: sent but not confirmed.",
    "unroutable": "not delivered: unroutable, or rejected by the broker.",
    "held": "held back: --dry-run or the replay's page shows the reasons.",
    "missing": "missing: removed from the queue after the replay started.",
}


def run(client: Client, options: Namespace) -> int:
    """Print the counts to standard output, and progress and errors to standard error."""
    if options.rate is not None and not 0 < options.rate < float("inf"):
        raise CliError("--rate must be a number greater than 0.")
    body = _build_request_fields(options) | {"broker_id": client.find_broker_id(options.broker)}
    if options.to_broker is not None:
        body["to_broker_id"] = client.find_broker_id(options.to_broker)
    if options.dry_run:
        return _print_dry_run(client.post("/replays", body | {"dry_run": True}), has_group=bool(options.group))
    if options.confirmation:
        body["confirmation"] = options.confirmation
    started = client.post("/replays", body)
    replay_id, note = started["id"], started["collected_note"]
    url = f"{client.url}/replays/{replay_id}"
    if note:
        print_to_stderr(note)
    try:
        print_to_stderr(f"Started replay {replay_id} on {options.broker}: {url}")
        replay = _wait_for_outcome(_follow_replay(client, replay_id), options.wait)
    except KeyboardInterrupt, CliError:
        print_to_stderr(f"Replay {replay_id} is still running. To cancel it, use {url}")
        raise
    outcome = replay["outcome"]
    print_to_stderr(replay["outcome_summary"])
    print_json({name: replay["counts"][name] for name in _COUNTS} | {"outcome": outcome}, indent=None)
    lines = _describe_failed_replay(replay_id, replay["state"], replay["sentence"], replay["counts"], url)
    if options.group and outcome == "empty":
        lines.append(_EMPTY_GROUP)
    for line in lines:
        print_to_stderr(line)
    # The default chose the archive, although the queue has newer messages.
    is_partial = bool(note) and started["inbox"] and options.from_archive is None
    return int(bool(lines) or is_partial or (options.wait is not None and outcome not in {"succeeded", "empty"}))


def _print_dry_run(report: Json, *, has_group: bool) -> int:
    if report["needs_policy"]:
        report["why"] = f"No messages were read, because that requires a temporary policy. {ALLOW_POLICY_HINT}"
    print_json(report, indent=None)
    for line in _describe_dry_run(report):
        print_to_stderr(line)
    if note := report["collected_note"]:
        print_to_stderr(note)
    if is_unknown := has_group and not (report["chosen"] or report["why"] or report["stay"]):
        print_to_stderr(_EMPTY_GROUP)
    return int(bool(report["why"] or report["stay"] or report["full"] or is_unknown))


def _build_request_fields(options: Namespace) -> Json:
    """Leave out the options that weren't given, so that the request's defaults apply."""
    fields = {name: value for name in _FIELDS if (value := getattr(options, name)) is not None}
    if options.no_max_backlog:
        fields["max_backlog"] = None
    if options.from_archive is not None:
        fields["inbox"] = options.from_archive
    if options.group:
        fields["filters"] = {"groups": options.group}
    if options.no_undo:
        fields["keep_undo"] = False
    if options.doesnt_retry:
        fields["doesnt_retry"] = options.doesnt_retry
    if header_edits := _collect_header_edits(options):
        fields["header_edits"] = header_edits
    return fields


def _collect_header_edits(options: Namespace) -> dict[str, str]:
    paths_by_action = {"reset": options.reset_header, "remove": options.remove_header, "keep": options.keep_header}
    edits: dict[str, str] = {}
    for action, paths in paths_by_action.items():
        for path in paths:
            if edits.setdefault(path, action) != action:
                raise CliError(f"Use --{edits[path]}-header or --{action}-header for {path}, not both.")
    return edits


def _wait_for_outcome(statuses: Iterator[Json], wait: int | None) -> Json:
    replay = next(statuses)
    ended_at = clock.monotonic()
    while _is_outcome_pending(replay, clock.monotonic() - ended_at, wait) and (newer := next(statuses, None)):
        replay = newer
    return replay


def _describe_dry_run(report: Json) -> Iterator[str]:
    yield f"Dry run: read {format_message_count(report['examined'])}. Nothing was sent."
    if report["why"]:
        yield report["why"]
    if held := report["held_by_consumers"]:
        yield f"{held:,} more {'message is' if held == 1 else 'messages are'} held by consumers (unacked)."
    for stay in report["stay"]:
        yield f"{stay['count']:,} would stay: {stay['reason']}"
    for twice in report["duplicates"]:
        count = format_message_count(twice["count"])
        yield f"{twice['queue']} would get {count} a second time. To avoid that, omit the target."
    if report["lost_if_rejected"]:
        yield f"Messages that are rejected again will be lost: {report['lost_if_rejected']}"
    yield from report["full"]
    yield from report["warnings"]
    if warning := report["redelivery_warning"]:
        yield warning
    yield from _describe_message_changes(report)
    if undo := report["undo"]:
        yield undo


def _describe_message_changes(report: Json) -> Iterator[str]:
    """Text from messages is quoted, which escapes control characters."""
    for change in report["changes"]:
        if change["part"] == "routing_key":
            example = f" ({change['before']!r} → {change['after']!r})" if change["after"] else ""
            count = format_message_count(change["count"])
            yield f"{count} would get a different routing key{example}."
    for header in report["kept_headers"]:
        if header["is_retry_counter"]:
            yield f"The header {header['name']!r} seems to be a retry counter. To reset it, use --reset-header."
    for exchange in report["replay_exchanges"]:
        yield f"To keep routing keys, Warren would use the exchange {exchange!r}, and declare it if it is missing."
    if copies := report["safety_copies"]:
        yield f"{format_message_count(copies)} may not reach the source queue. Warren would archive safety copies."


def _describe_failed_replay(replay_id: int, state: str, reason: str, counts: Json, url: str) -> list[str]:
    """Return no lines unless the replay failed, was canceled or left messages undelivered."""
    lines = [f"{format_message_count(counts[name])} {text}" for name, text in _UNDELIVERED.items() if counts[name]]
    if state != "done":
        lines.insert(0, f"Replay {replay_id} {_ENDINGS[state]}. {reason}")
    return [*lines, f"See {url}"] if lines else []


def _is_outcome_pending(replay: Json, waited_s: float, wait: int | None) -> bool:
    """Return whether a command should keep waiting after its replay has ended. `wait` is the value of --wait."""
    if wait is None or not replay["watching"]:
        return False
    return replay["outcome"] in {"waiting", "processing", "unknown"} and waited_s < wait


def _follow_replay(client: Client, replay_id: int) -> Iterator[Json]:
    """Wait until the replay ends or pauses itself, then poll its status. Yields at least one status."""
    last_note, noted_at = "", clock.monotonic()
    statuses = client.poll_job_status(f"/replays/{replay_id}")
    while (replay := next(statuses))["state"] not in _FINISHED:
        if replay["state"] == "paused" and replay["sentence"]:
            yield replay  # it paused itself
            return
        note = _describe_progress(replay)
        if note != last_note and clock.monotonic() - noted_at > _REPORT_EVERY_S:
            print_to_stderr(note)
            last_note, noted_at = note, clock.monotonic()
    yield replay
    yield from statuses


def _describe_progress(replay: Json) -> str:
    if replay["state"] == "queued":
        return "The replay is waiting for a worker. Check that Warren's jobs process is running."
    if replay["state"] == "paused":
        return "The replay is paused. You can resume it on its page."
    counts = replay["counts"]
    total = "" if counts["total"] is None else f" of {counts['total']:,}"
    return f"Sent {counts['sent']:,}{total}. {replay['sentence']}".strip()
