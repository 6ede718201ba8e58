"""Describes what a user must know about a replay besides its counts.

No text names the target, because some users may not be allowed to see it.
"""

from __future__ import annotations

from collections.abc import Mapping

_POSSIBLE_LOSS = (
    "Messages may have been lost: a RabbitMQ node restarted or was unreachable, and a classic queue loses its newest "
    "dead letters in a crash. Check the application for unprocessed messages. To prevent this, use a quorum "
    "dead-letter queue or at-least-once dead-lettering."
)


def list_warnings(counts: Mapping[str, int]) -> list[str]:
    """Return the warnings that keep a replay from being a plain success. The one about safety copies is last."""
    warnings = []
    if counts.get("possible_loss"):
        warnings.append(_POSSIBLE_LOSS)
    if copies := counts.get("safety_copies"):
        warnings.append(
            f"Warren kept {format_safety_copies(copies)} in the archive, because it has no "
            "proof of delivery. Replay a copy if the application never processed its message. Otherwise, delete it."
        )
    return warnings


def format_safety_copies(count: int) -> str:
    return "1 safety copy" if count == 1 else f"{count:,} safety copies"
