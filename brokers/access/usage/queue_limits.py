"""The limits of the event listener's queue.

The demo's traffic generator imports this module, so it must not import Django.
"""

from typing import Final

MAX_LENGTH: Final = 20_000
EXPIRES_MS: Final = 10 * 60_000


def build_queue_arguments() -> dict[str, str | int]:
    """Without an explicit `drop-head`, a policy could make the queue reject new events when it is full."""
    return {"x-queue-type": "classic", "x-max-length": MAX_LENGTH, "x-overflow": "drop-head", "x-expires": EXPIRES_MS}
