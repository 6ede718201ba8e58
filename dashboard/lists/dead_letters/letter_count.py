"""How many dead letters there are, for every page's sidebar: from memory, without a query."""

from __future__ import annotations

from collections.abc import Iterable

from brokers.health.analysis import analysed_last
from dashboard.accounts.rights import Rights

# Older figures are not shown as if they were of now.
_HOLDS_MS = 600_000


def cached_letter_count(rights: Rights, broker_ids: Iterable[int], now_ms: int, vhost: str = "") -> float | None:
    """Return the messages that the user may see, as this process last counted them; None if it did not lately."""
    letters = None
    for broker_id in broker_ids:
        at_ms, groups = analysed_last(broker_id)
        if now_ms - at_ms <= _HOLDS_MS:
            sees = rights.vhost_test(broker_id)
            letters = (letters or 0) + sum(
                group.known for group in groups if sees(group.vhost) and vhost in {"", group.vhost}
            )
    return letters
