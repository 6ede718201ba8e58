"""Checks quickly, twice a second, whether any broker is due for a poll.

Usually no broker is due, so this plain SQL query avoids the cost of building the ORM queries in
`brokers.polling.claims`. The check may return false positives but never false negatives.
"""

from brokers.core.due_queries import has_rows
from brokers.polling.claims import NEVER_MS
from brokers.polling.models import PollState
from brokers.polling.pacing.poll_schedule import LONGEST_MS
from brokers.registry.models import Broker

_STATES, _BROKERS = (table._meta.db_table for table in (PollState, Broker))  # noqa: SLF001 # public, by name
_DUE = (
    "s.next_due_ms <= %(now)s OR s.definitions_due_ms <= %(now)s "
    f"OR (s.definitions_due_ms > %(now)s + {LONGEST_MS} AND s.definitions_due_ms < {NEVER_MS}) "
    # Due more than one interval from now.
    "OR (s.next_due_ms > %(now)s + s.cadence_ms AND s.next_due_ms > %(now)s + b.cadence_s * 1000 "
    f"AND s.next_due_ms < {NEVER_MS})"
)
DUE_BROKERS = (
    f"SELECT 1 FROM {_BROKERS} b LEFT JOIN {_STATES} s ON s.broker_id = b.id "  # noqa: S608 # names of ours
    f"WHERE s.broker_id IS NULL OR (NOT b.paused AND ({_DUE}))"
)


def is_anything_due(now_ms: int) -> bool:
    """Return whether any broker may be due for a poll or has no PollState yet. May raise DatabaseError."""
    return has_rows(DUE_BROKERS, now_ms)
