"""Keeps the audit entries that only the replaced database has."""

from collections.abc import Mapping
from itertools import batched, count
from typing import Any

from django.db import connection

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.timeline.models import AffectedObject
from dashboard.accounts.models import AuditChange, AuditEntry, AuditStep, User
from dashboard.install.backup import rows
from dashboard.install.backup.history import EntryKey, History

ENTRY_DETAILS: tuple[Any, ...] = (AuditStep, AuditChange, AffectedObject)
_BATCH = 500


class AuditMerge:
    """Loads entries before the database's rows are replaced, and writes them back afterward.

    Entries keep their IDs and forwarding state. If the backup uses an ID for another entry, the kept entry gets an
    unused ID and is forwarded again.
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._users = dict(User.objects.values_list("pk", "date_joined"))
        self._brokers = dict(Broker.objects.values_list("pk", "created_at"))
        self._entries: list[Any] = []
        self._details: dict[Any, list[Any]] = {model: [] for model in ENTRY_DETAILS}
        kept = [state.pk for key, state in history.current.items() if self._is_newer_than_backup(key)]
        for batch in batched(kept, _BATCH, strict=False):
            self._entries += AuditEntry.objects.filter(pk__in=batch).values()
            for model, details in self._details.items():
                details.extend(model.objects.filter(entry__in=batch).order_by("pk").values())
        highest = max((state.pk for log in (history.current, history.backup) for state in log.values()), default=0)
        # A lost database may have forwarded entries with the next IDs. The time is higher than any of them.
        is_complete = history.has_seen_whole_backup and history.shares_entries
        self.unused_ids = count(max(highest + 1, 0 if is_complete else clock.now_ms()))

    def write_entries(self) -> int:
        """Add the kept entries to the restored audit log, and return how many the backup lacked."""
        current, backup = self._history.current, self._history.backup
        taken = {state.pk for state in backup.values()}
        ids = {}
        for key, state in current.items():
            if restored := backup.get(key):
                ids[state.pk] = restored.pk
                if state.pk == restored.pk and state.forwarded_version != restored.forwarded_version:
                    AuditEntry.objects.filter(pk=state.pk).update(forwarded_version=state.forwarded_version)
            else:
                ids[state.pk] = next(self.unused_ids) if state.pk in taken else state.pk
        users = _map_ids(self._users, dict(User.objects.values_list("date_joined", "pk")))
        brokers = _map_ids(self._brokers, dict(Broker.objects.values_list("created_at", "pk")))
        for entry in self._entries:
            _update_references(entry, ids, users, brokers)
            if entry["id"] in taken:
                AuditEntry.objects.filter(pk=entry["id"]).delete()
        rows.insert_rows(AuditEntry, self._entries)
        for model, details in self._details.items():
            for row in details:
                del row["id"]
                row["entry_id"] = ids[row["entry_id"]]
                if "broker_id" in row:
                    row.update(broker_id=brokers.get(row["broker_id"]), change_id=None)
            rows.insert_rows(model, [row for row in details if row.get("broker_id", True)])
        rows.advance_sequences([AuditEntry], connection)
        return len(current.keys() - backup.keys())

    def _is_newer_than_backup(self, key: EntryKey) -> bool:
        restored, finished = self._history.backup.get(key), self._history.current[key].finished_at
        if restored is None:
            return True
        if restored.finished_at is None:
            return finished is not None or self._history.has_seen_whole_backup
        return finished is not None and finished > restored.finished_at


def _map_ids(created_by_old_id: Mapping[int, Any], new_id_by_created: Mapping[Any, int]) -> dict[int, int]:
    return {pk: new_id_by_created[at] for pk, at in created_by_old_id.items() if at in new_id_by_created}


def _update_references(
    entry: dict[str, Any], ids: Mapping[int, int], users: Mapping[int, int], brokers: Mapping[int, int]
) -> None:
    intent = entry["intent"]
    for name, mapping in (("undoes", ids), ("to_broker_id", brokers)):
        if intent.get(name) in mapping:
            intent[name] = mapping[intent[name]]
    if ids[entry["id"]] != entry["id"]:
        intent["previous_id"] = entry["id"]
        entry.update(id=ids[entry["id"]], forwarded_version=None)
    entry.update(user_id=users.get(entry["user_id"]), broker_id=brokers.get(entry["broker_id"]))
