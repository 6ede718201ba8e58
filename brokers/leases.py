"""Leases that give one process exclusive use of a database row, and let another take over if it dies.

The row's table needs two columns: `claim` for the holder's token (at most 16 characters), and `claimed_until_ms` for
the expiry time. Every change to a lease is a conditional UPDATE, so two processes can never hold the same lease.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import Any

from django.db.models import Q, QuerySet

from brokers import clock


@dataclass(frozen=True, slots=True)
class Lease:
    """An exclusive claim on one row. It expires `span_ms` after it was acquired or last renewed."""

    row: QuerySet[Any]
    token: str
    span_ms: int

    def renew(self, **changes: Any) -> bool:
        """Extend the lease and update the row with `changes`. Return False if another process has taken over.

        Even an expired lease can be renewed if no other process has acquired it. This lets work continue after a
        machine wakes from sleep.
        """
        return bool(self.row.filter(claim=self.token).update(claimed_until_ms=clock.now_ms() + self.span_ms, **changes))

    def release(self, **changes: Any) -> bool:
        """Release the lease and update the row with the field values in `changes`.

        If another process has taken over, do nothing and return False.
        """
        return bool(self.row.filter(claim=self.token).update(claim="", claimed_until_ms=0, **changes))


def acquire_lease(row: QuerySet[Any], span_ms: int, *, where: Q | None = None, **changes: Any) -> Lease | None:
    """Acquire the lease on a row, or return None if another process holds it.

    Extra keyword arguments are field values to set in the same UPDATE. `where` is an additional condition that the row
    must meet. It must not refer to related tables, because PostgreSQL does not recheck those after waiting for a row
    lock.
    """
    now, token = clock.now_ms(), secrets.token_hex(8)
    rows = row.filter(build_available_lease_filter(now, span_ms), where or Q())
    return Lease(row, token, span_ms) if rows.update(claim=token, claimed_until_ms=now + span_ms, **changes) else None


def build_available_lease_filter(now: int, span_ms: int) -> Q:
    """Return a filter that matches rows whose lease is free or has expired.

    A lease that expires more than twice `span_ms` from now is also treated as expired, because the system clock must
    have been set back. The factor of two allows for clock differences between machines.
    """
    return Q(claimed_until_ms__lte=now) | Q(claimed_until_ms__gt=now + 2 * span_ms)
