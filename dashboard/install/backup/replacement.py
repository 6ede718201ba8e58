"""Replaces all rows of the database, except for what a restore or move must never undo."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from django.apps import apps
from django.contrib.sessions.models import Session
from django.db import DEFAULT_DB_ALIAS, connection, connections

from dashboard.core.config.keys.registry import read_key_usage
from dashboard.core.config.keys.required import ADD_KEY, load_required_keys, record_required_keys
from dashboard.install.backup import rows
from dashboard.install.backup.access_merge import AccessMerge, AccessReport
from dashboard.install.backup.archived_messages import ArchiveMerge, KeptMessages
from dashboard.install.backup.audit_merge import AuditMerge
from dashboard.install.backup.collecting import CollectingMerge
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.databases import begin_consistent_read, require_exclusive_access
from dashboard.install.backup.history import History
from dashboard.install.key_rotation import discard_unreadable_values
from dashboard.install.message_loss import MessageLoss, require_confirmed_loss


@dataclass(frozen=True, slots=True)
class Replacement:
    """The result of replacing the rows.

    - `counts` is the number of copied rows in each table.
    - `possibly_sent` is the number of archived messages that may have been sent since the backup.
    - `keys` has the fingerprints of the keys that the data needs now.
    - `stopped_queues` describes the queues that are no longer collected.
    """

    counts: dict[str, int]
    kept: KeptMessages
    possibly_sent: int
    access: AccessReport
    kept_audit_entries: int
    next_audit_id: int
    discarded: list[str]
    keys: set[str]
    stopped_queues: list[str]


def replace_all_rows(
    source: str,
    *,
    is_backup: bool,
    keep_revocations: bool = True,
    discard_unreadable: bool = False,
    lost: Collection[Any] = (),
    lost_messages: int = 0,
    expected_messages: int = 0,
) -> Replacement:
    """Copy the database that is open as `source` over Warren's. Call this in a transaction. Raises BackupError."""
    models = rows.select_models_to_back_up(apps.get_models())
    history = History(source)
    access = AccessMerge(history, lost)
    audit = AuditMerge(history)
    archive = ArchiveMerge(source, lost)
    collecting = CollectingMerge()
    # A session refers to its user by ID, which may belong to someone else afterward.
    rows.clear_tables([*models, Session], connection)
    # Check again: a process that connects from now on waits for the tables, but an earlier one would use stale data.
    require_exclusive_access(connection)
    with begin_consistent_read(connections[source]):
        counts = rows.copy_tables(models, source, DEFAULT_DB_ALIAS)
    archive.remove_outdated_messages()
    possibly_sent = archive.mark_messages_as_possibly_sent() if is_backup else 0
    kept = archive.insert_kept_messages()
    stopped = collecting.stop_unconfirmed_queues() if is_backup else []
    report = access.apply(keep_revocations=keep_revocations)
    entries = audit.write_entries()
    damaged = (
        [MessageLoss("messages in the damaged tables (any that the backup has will return)", lost_messages)]
        if lost_messages
        else []
    )
    if discard_unreadable:
        discarded = discard_unreadable_values(expected_messages, damaged)
    else:
        require_confirmed_loss(damaged, expected_messages, "Keep a copy of the damaged database.")
        discarded = []
    usage = read_key_usage()
    if usage.unreadable:
        raise BackupError(
            f"Some data that must be kept from the replaced database needs another key. {usage.describe_unreadable()} "
            f"Nothing was changed. {ADD_KEY}{' If the key is lost, add `--discard-unreadable`.' * is_backup}"
        )
    # Data without secrets doesn't prove that this process has the installation's key.
    if usage.keys or discard_unreadable:
        record_required_keys(usage.keys, replacing=load_required_keys())
    return Replacement(
        counts, kept, possibly_sent, report, entries, next(audit.unused_ids), discarded, usage.keys, stopped
    )
