"""Limits what automatic scans cost a broker. `tests/messages/auto_scans/test_cost.py` measures it."""

from typing import Final

MAX_MESSAGES: Final = 10_000
# A quorum queue delivers the whole prefetch at once, without flow control.
MAX_QUORUM_MESSAGES: Final = 5_000
# The broker memory for the unacked messages: at most this many bytes, and this share of a node's headroom.
MAX_MEMORY: Final = 160 << 20
HEADROOM_SHARE: Final = 0.1
MAX_HOLD_S: Final = 10
MIN_PAUSE_MS: Final = 2_000


def compute_pause_ms(count: int, size: int) -> int:
    """Return how long a broker rests after delivering `count` messages with `size` bytes in total."""
    return MIN_PAUSE_MS + 4 * count + size // 4_000
