"""Compares the audit logs of a database and a backup, to find out which events each of them has seen."""

from bisect import bisect_right
from collections import Counter
from datetime import datetime
from typing import NamedTuple

from django.db import DEFAULT_DB_ALIAS

from dashboard.accounts.models import AuditEntry, User

# The time, the action, and a number that separates otherwise equal entries. IDs can differ between databases.
EntryKey = tuple[datetime, str, int]


class EntryState(NamedTuple):
    """The fields of an audit entry that are needed to merge two logs."""

    pk: int
    subject: str
    outcome: str
    finished_at: datetime | None
    forwarded_version: datetime | None


class History:
    """The audit logs of the current database and of the backup that is open as `source`."""

    def __init__(self, source: str) -> None:
        self.current, self.backup = _load_entries(DEFAULT_DB_ALIAS), _load_entries(source)
        self._current_keys, self._backup_keys = sorted(self.current), sorted(self.backup)
        self.shares_entries = not self.current.keys().isdisjoint(self.backup)
        users = User.objects.values_list("date_joined", flat=True)
        self.is_same_installation = bool(users) and (
            self.shares_entries or not set(users).isdisjoint(users.using(source))
        )
        # If the database has lost its audit log, assume that it is newer than the backup, which keeps revocations.
        self.has_seen_whole_backup = self.is_same_installation and (
            not self.shares_entries or self.backup.keys() <= self.current.keys()
        )
        self._latest_current = _index_own_actions(self.current, self.backup)
        self._latest_backup = _index_own_actions(self.backup, self.current)

    def has_database_seen(self, created: datetime | None) -> bool:
        """Return whether the database once had an object of the backup. If it is gone now, it was revoked."""
        return self.has_seen_whole_backup or self._is_creation_shared(created, self._backup_keys)

    def has_newer_backup_seen(self, created: datetime | None) -> bool:
        """Return whether the backup has events that the database missed, and once had an object of the database."""
        if self.has_seen_whole_backup or not self.is_same_installation:
            return False
        return created is None or self._is_creation_shared(created, self._current_keys)

    def has_backup_missed(self, subject: str, actions: tuple[str, ...]) -> bool:
        """Return whether only the database has seen one of these actions on `subject`."""
        return any((subject, action) in self._latest_current for action in actions)

    def is_backup_newer(self, subject: str, actions: tuple[str, ...]) -> bool:
        """Return whether only the backup has seen the latest of these actions on `subject`."""
        current, backup = (
            max(latest.get((subject, action), 0) for action in actions)
            for latest in (self._latest_current, self._latest_backup)
        )
        return not self.has_seen_whole_backup and backup > current

    def _is_creation_shared(self, created: datetime | None, keys: list[EntryKey]) -> bool:
        if created is None or not self.is_same_installation:
            return False
        # An audit entry is written just before its action creates the object.
        index = bisect_right(keys, created, key=lambda key: key[0])
        return index == 0 or (keys[index - 1] in self.current and keys[index - 1] in self.backup)


def _load_entries(using: str) -> dict[EntryKey, EntryState]:
    entries = {}
    repeats: Counter[EntryKey] = Counter()
    rows = AuditEntry.objects.using(using).order_by("pk").values_list("at", "action", *EntryState._fields)
    for at, action, *state in rows.iterator():
        key = (at, action, 0)
        if key in entries:
            repeats[key] += 1
        entries[at, action, repeats[key]] = EntryState(*state)
    return entries


def _index_own_actions(
    own: dict[EntryKey, EntryState], other: dict[EntryKey, EntryState]
) -> dict[tuple[str, str], float]:
    """Return the time of the latest successful entry that `other` lacks, by subject and action."""
    keys = sorted(own.keys() - other.keys())
    return {(own[key].subject, key[1]): key[0].timestamp() for key in keys if own[key].outcome == "done"}
