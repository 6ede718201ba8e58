"""Determines which unconfirmed messages were certainly not delivered after the broker denied a publish.

A channel handles messages in order and discards everything after the one that it refuses. Earlier messages may have
been delivered, because their confirms are lost when the channel closes.
"""

from collections.abc import Sequence
from typing import Final

# An exchange and a routing key.
Target = tuple[bytes, bytes]
_MOST_TARGETS: Final = 10_000


class RefusalTracker:
    """Tracks the targets that a channel has published to, in order to recognize a permission that was revoked."""

    def __init__(self) -> None:
        self._confirmed: set[Target] = set()

    def record_confirm(self, target: Target) -> None:
        if len(self._confirmed) < _MOST_TARGETS:
            self._confirmed.add(target)

    def find_first_refused(self, refusal: bytes, pending: Sequence[Target]) -> int:
        """Return the index from which no message was delivered. `refusal` is the channel's `publish_refusal`."""
        if not refusal:
            return len(pending)
        named = [index for index, target in enumerate(pending) if _is_named(target, refusal)]
        if not named:  # the text was truncated, or names a key in a CC header
            return len(pending) - 1
        # If the permission was revoked in the meantime, any of these messages could be the refused one.
        revoked = len(self._confirmed) == _MOST_TARGETS or any(_is_named(target, refusal) for target in self._confirmed)
        return named[-1] if revoked else named[0]


def _is_named(target: Target, refusal: bytes) -> bool:
    exchange, key = target
    place = b"exchange '%s' in vhost '" % (exchange or b"amq.default")
    return refusal.partition(b"access to ")[2].startswith((place, b"topic '%s' in %s" % (key, place)))
