"""Describes what a user must know about a replay besides its counts.

No text names the target, because some users may not be allowed to see it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from brokers.core.units.plurals import format_message_count
from brokers.messages.queues.amqp10_use import LOST_FIELDS
from brokers.messages.replay.preview.dry_run_report import RiskCode

_POSSIBLE_LOSS = (
    "Messages may have been lost: a RabbitMQ node restarted or was unreachable, and a classic queue loses its newest "
    "dead letters in a crash. Check the application for unprocessed messages. To prevent this, use a quorum "
    "dead-letter queue or at-least-once dead-lettering."
)
RETRIES_UNKNOWN = (
    "Warren couldn’t check whether the consumers may publish retries to the route that it used. The replay’s page asks "
    "whether they retry."
)
_RISKS: dict[str, str] = {
    RiskCode.RETRIES_UNKNOWN: RETRIES_UNKNOWN,
    RiskCode.UNEXPECTED_SOURCE: "The headers named a source queue whose failures now lead elsewhere.",
    RiskCode.AMQP10: LOST_FIELDS,
}


def describe_risks(codes: Iterable[str]) -> list[str]:
    """Return the warnings that change neither the outcome's value nor an exit status."""
    return [_RISKS[code] for code in codes if code in _RISKS]


def list_warnings(counts: Mapping[str, int]) -> list[str]:
    """Return the warnings that keep a replay from being a plain success. The one about safety copies is last."""
    warnings = []
    if counts.get("possible_loss"):
        warnings.append(_POSSIBLE_LOSS)
    if copies := counts.get("safety_copies"):
        warnings.append(
            f"Warren kept {format_message_count(copies)} in the archive, because it has no "
            "proof of delivery. Replay a message if the application never processed it. Otherwise, delete it."
        )
    return warnings


def build_script_counts(counts: Mapping[str, int]) -> dict[str, int]:
    """Add the damaged messages to `held`, which is what released scripts check."""
    return {**counts, "held": counts.get("held", 0) + counts.get("damaged", 0)}
