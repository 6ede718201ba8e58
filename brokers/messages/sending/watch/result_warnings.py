"""Describes what a user must know about a replay besides its counts.

No text names the target, because some users may not be allowed to see it.
"""

from collections.abc import Mapping

from brokers.core.units.plurals import format_message_count
from brokers.messages.ledger.state import ReplayState
from brokers.messages.sending.preparing.dry_run_report import RiskCode

_POSSIBLE_LOSS = (
    "Messages may have been lost: a RabbitMQ node restarted or was unreachable, and a classic queue loses its newest "
    "dead letters in a crash. Check the application for unprocessed messages. To prevent this, use a quorum "
    "dead-letter queue or at-least-once dead-lettering."
)
_HOW_TO_ANSWER = (
    "If the consumer doesn’t retry by publishing, answer on the job’s page, or replay with `--doesnt-retry QUEUE` "
    "(`doesnt_retry` in the API and MCP)."
)
RETRIES_UNKNOWN = f"Warren couldn’t check whether a consumer may publish retries to this route. {_HOW_TO_ANSWER}"
RETRIES_REFUSED = (
    "Messages were held back because their consumer could lose a retry. Give its user the write permission that a dry "
    f"run or the job’s message list names. {_HOW_TO_ANSWER}"
)
_RISKS: dict[str, str] = {
    RiskCode.RETRIES_UNKNOWN: RETRIES_UNKNOWN,
    RiskCode.UNEXPECTED_SOURCE: "The headers named a source queue whose failures now lead elsewhere.",
    RiskCode.PROTOCOL: (
        "Messages were held back because their consumer might not get the same message. Answer under Message protocol "
        "on the queue’s Settings tab (`PUT …/protocol` in the API), and start again."
    ),
}


def describe_risks(state: ReplayState) -> list[str]:
    """Return the warnings that change neither the outcome's value nor an exit status."""
    warnings = [_RISKS[code] for code in state.risks if code in _RISKS]
    return [RETRIES_REFUSED, *warnings] if state.refused_queues else warnings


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
    """Add the damaged messages to `held`, which is what scripts check."""
    return {**counts, "held": counts.get("held", 0) + counts.get("damaged", 0)}
