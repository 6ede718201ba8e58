"""The sidebar's dead letter count, served from memory without a database query."""

from collections.abc import Iterable

from brokers.status.summary import get_cached_dead_letter_totals
from dashboard.accounts.rights import Rights

# Counts older than this are not shown.
_HOLDS_MS = 600_000


def get_cached_dead_letter_count(
    rights: Rights, broker_ids: Iterable[int], now_ms: int, vhost: str = ""
) -> float | None:
    """Return the number of dead letters that the user can see, or None if no recent count is cached."""
    messages = None
    for broker_id in broker_ids:
        at_ms, groups = get_cached_dead_letter_totals(broker_id)
        if now_ms - at_ms <= _HOLDS_MS:
            sees = rights.build_vhost_predicate_for_role(broker_id)
            messages = (messages or 0) + sum(
                group.known for group in groups if sees(group.vhost) and vhost in {"", group.vhost}
            )
    return messages
