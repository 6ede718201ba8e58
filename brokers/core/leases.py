"""Leases that give one process exclusive use of a database row, and let another take over if it dies.

The row's table needs two columns: `claim` for the holder's token (at most 16 characters), and `claimed_until_ms` for
the expiry time. Every change to a lease is a conditional UPDATE, so two processes can never hold the same lease.
A second lease on the same row uses these column names with a `prefix`.
"""

import secrets
from dataclasses import dataclass
from typing import Any

from django.db.models import Q, QuerySet

from brokers.core import clock


@dataclass(frozen=True, slots=True)
class Lease:
    """An exclusive claim on one row. It expires `span_ms` after it was acquired or last renewed."""

    row: QuerySet[Any]
    token: str
    span_ms: int
    prefix: str = ""

    def renew(self, **changes: Any) -> bool:
        """Extend the lease and update the row with `changes`. Return False if another process has taken over.

        Even an expired lease can be renewed if no other process has acquired it. This lets work continue after a
        machine wakes from sleep.
        """
        return self._update(self.token, clock.now_ms() + self.span_ms, changes)

    def release(self, **changes: Any) -> bool:
        """Release the lease and update the row with `changes`. If another process has taken over, only return False."""
        return self._update("", 0, changes)

    def acquire(self, now: int, where: Q, changes: dict[str, Any], longest_span_ms: int = 0) -> bool:
        """See `acquire_lease`. Pass `longest_span_ms` if holders extend the lease by more than `span_ms`."""
        available = build_available_lease_filter(now, longest_span_ms or self.span_ms, self.prefix)
        return bool(
            self.row.filter(available, where).update(**self._build_fields(self.token, now + self.span_ms), **changes)
        )

    def _update(self, token: str, until_ms: int, changes: dict[str, Any]) -> bool:
        held = self.row.filter(**{f"{self.prefix}claim": self.token})
        return bool(held.update(**self._build_fields(token, until_ms), **changes))

    def _build_fields(self, token: str, until_ms: int) -> dict[str, Any]:
        return {f"{self.prefix}claim": token, f"{self.prefix}claimed_until_ms": until_ms}


def generate_token() -> str:
    return secrets.token_hex(8)


def acquire_lease(row: QuerySet[Any], span_ms: int, *, where: Q | None = None, **changes: Any) -> Lease | None:
    """Acquire the lease on a row, or return None if another process holds it.

    Extra keyword arguments are field values to set in the same UPDATE. `where` is an additional condition that the row
    must meet. It must not refer to related tables, because PostgreSQL does not recheck those after waiting for a row
    lock.
    """
    lease = Lease(row, generate_token(), span_ms)
    return lease if lease.acquire(clock.now_ms(), where or Q(), changes) else None


def build_available_lease_filter(now: int, span_ms: int, prefix: str = "") -> Q:
    """Return a filter that matches rows whose lease is free or has expired.

    A lease that expires more than twice `span_ms` from now is also treated as expired, because the system clock must
    have been set back. The factor of two allows for clock differences between machines.
    """
    column = f"{prefix}claimed_until_ms"
    return Q((f"{column}__lte", now)) | Q((f"{column}__gt", now + 2 * span_ms))
