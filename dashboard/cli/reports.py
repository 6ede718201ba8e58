"""Formats the reports that both local and remote commands print. The input is in the REST API's format."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

import yaml

from dashboard.cli.output import escape_json_for_terminal

REPLAY_COUNTS: Final = (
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
# Without --wait, a command still reports the messages that a running consumer rejects at once.
_IMMEDIATE_FAILURES_S: Final = 1.5
_UNDELIVERED: Final = {
    "in_doubt": "in doubt: sent but not confirmed.",
    "unroutable": "not delivered: unroutable, or rejected by the broker.",
    "held": "held back: see the replay's page for the reasons.",
    "missing": "missing: removed from the queue after the replay started.",
}


def format_message_count(count: int) -> str:
    return "1 message" if count == 1 else f"{count:,} messages"


def describe_masked_messages(count: int) -> str:
    return (
        f"Masked values in {format_message_count(count)}. "
        "To print messages that you can publish again, use --reveal REASON."
    )


def describe_dry_run(report: Mapping[str, Any]) -> Iterator[str]:
    """Yield the summary and the warnings of a replay's dry run."""
    yield f"Dry run: read {format_message_count(report['examined'])}. Nothing was sent."
    if report["why"]:
        yield report["why"]
    if held := report["held_by_consumers"]:
        yield f"{held:,} more {'message is' if held == 1 else 'messages are'} held by consumers (unacked)."
    for stay in report["stay"]:
        yield f"{stay['count']:,} would stay: {stay['reason']}"
    for twice in report["duplicates"]:
        count = format_message_count(twice["count"])
        yield f"{twice['queue']} would get {count} a second time. To avoid that, use --to-own-queue."
    if report["lost_if_rejected"]:
        yield f"Messages that are rejected again will be lost: {report['lost_if_rejected']}"
    yield from report["full"]
    if warning := report.get("redelivery_warning"):
        yield warning


def has_dry_run_failed(report: Mapping[str, Any]) -> bool:
    """Return whether a replay's dry run found messages that can't be sent or would overflow a full queue."""
    return bool(report["why"] or report["stay"] or report["full"])


def describe_failed_replay(replay_id: int, state: str, reason: str, counts: Mapping[str, Any], url: str) -> list[str]:
    """Return the lines of an error report for a replay that failed, was canceled or left messages undelivered.

    Return an empty list if the replay succeeded.
    """
    lines = [f"{format_message_count(counts[name])} {text}" for name, text in _UNDELIVERED.items() if counts[name]]
    if lines:
        lines.append(f"See {url}")
    if state != "done":
        lines.insert(0, f"Replay {replay_id} {_ENDINGS[state]}. {reason}")
    return lines


def is_outcome_pending(outcome: str, waited_s: float, wait: int | None, *, is_watching: bool) -> bool:
    """Return whether a command should keep waiting after its replay has ended. `wait` is the value of --wait."""
    if wait is None:
        return outcome == "processing" and waited_s < _IMMEDIATE_FAILURES_S
    return is_watching and outcome in {"waiting", "processing", "unknown"} and waited_s < wait


def has_wait_failed(outcome: str, wait: int | None) -> bool:
    return wait is not None and outcome not in {"succeeded", "empty"}


def describe_changes_from_file(summary: Mapping[str, Any], *, prune: bool) -> Iterator[str]:
    """Compare a YAML file of alert rules or teams with the database, and yield the differences as lines of text."""
    for name in summary["added"]:
        yield f"+ {name}"
    for name, fields in summary["changed"].items():
        yield f"~ {name}"
        for field, (before, after) in fields.items():
            yield f"    {field}: {_format_value(before)} → {_format_value(after)}"
    for name in summary["others"]:
        yield f"- {name}" if prune else f"  {name} (not in the file, kept)"
    if not (summary["added"] or summary["changed"] or (prune and summary["others"])):
        yield "No changes."
    # Older servers send no warnings.
    for warning in summary.get("warnings", ()):
        yield f"Warning: {warning}"


def describe_backtest(rule: str, count: int) -> str:
    return f"{rule} would have fired {'once' if count == 1 else f'{count:,} times'}."


def convert_rules_to_json(rules_file: str) -> str:
    """Convert the text of an alert rules file from YAML to JSON. `warren rules apply` accepts both formats."""
    return escape_json_for_terminal(json.dumps(yaml.safe_load(rules_file), indent=2, ensure_ascii=False)) + "\n"


def _format_value(value: object) -> str:
    return "(default)" if value is None else json.dumps(value, ensure_ascii=False)
