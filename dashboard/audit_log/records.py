"""Serializes audit entries for the REST API, the CSV export and forwarding."""

import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Literal

from django.db.models import Prefetch, QuerySet
from pydantic import BaseModel, Field

from dashboard.accounts.audit import ActionOutcome
from dashboard.accounts.audit_changes import diff_fields
from dashboard.accounts.models import AuditChange, AuditEntry
from dashboard.accounts.rights import Rights
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.labels import get_action_label
from dashboard.audit_log.queries.targets import describe_target
from dashboard.core.csv_format import escape_spreadsheet_formula, format_csv_line

# A bulk action can change thousands of objects. Lists and forwarded lines include this many of them.
LISTED_CHANGES = 100
_CSV_CHUNK = 500
_TIME = {"format": "date-time"}


class ObjectChange(BaseModel):
    """The old and new values of the fields that an action changed on one object.

    Nested fields have dotted names. Secret values are replaced with the word `hidden`.
    """

    object: str
    before: dict[str, Any] | None = Field(description="Null if the action created the object.")
    after: dict[str, Any] | None = Field(description="Null if the action deleted the object.")


class AuditRecord(BaseModel):
    """An audit log entry."""

    type: Literal["warren.audit"] = "warren.audit"
    id: int
    at: str = Field(json_schema_extra=dict(_TIME))
    finished_at: str | None = Field(description="Null until the action has an outcome.")
    user: str = Field(description="The username at the time of the action.")
    via: str = Field(description="`page`, `api`, `command`, `sso` for group sync, or `start` for Warren itself.")
    ip_address: str | None
    action: str = Field(description="A stable name, such as `queue.delete`.")
    action_label: str = Field(description="The name that pages show, such as `Delete queue`.")
    broker: str | None
    broker_id: int | None = Field(description="Null if the action had no broker, or the broker was removed.")
    vhost: str | None
    object: str | None
    outcome: str = Field(json_schema_extra={"enum": list(audit_queries.OUTCOMES)})
    result: str
    changes: list[ObjectChange]
    changes_truncated: bool = Field(
        description=f"True if more than {LISTED_CHANGES} objects changed. `GET /audit/{{id}}` returns all of them."
    )
    details: dict[str, Any] = Field(description="The request's parameters. The keys depend on the action.")
    summary: str = Field(description="What was changed, and for whom, such as `Grant role: noor (operator on shop)`.")


CSV_COLUMNS = tuple(name for name in AuditRecord.model_fields if name not in {"type", "changes_truncated"})


def prefetch_entry_details(entries: QuerySet[AuditEntry], *, all_changes: bool = False) -> QuerySet[AuditEntry]:
    """Return the queryset with the related data that `build_audit_record` needs prefetched."""
    changes = AuditChange.objects.all() if all_changes else AuditChange.objects.all()[: LISTED_CHANGES + 1]
    return audit_queries.annotate_with_job_undo_and_replay(entries).prefetch_related(
        Prefetch("changes", changes, to_attr="loaded_changes")
    )


def build_audit_record(rights: Rights, entry: AuditEntry, *, all_changes: bool = False) -> AuditRecord:
    """Serialize an entry from `prefetch_entry_details`, omitting the details that the user may not see."""
    details, result = audit_queries.get_visible_details(rights, entry)
    changes = _list_object_changes(entry, details)
    label, target = get_action_label(entry.action), describe_target(entry, details, list_changed_fields(changes))
    return AuditRecord(
        id=entry.pk,
        at=_format_rfc3339(entry.at),
        # An entry that is created with its outcome gets `finished_at` just before Django sets `at`.
        finished_at=_format_rfc3339(max(entry.at, entry.finished_at)) if entry.finished_at else None,
        user=entry.who,
        via=entry.via,
        ip_address=entry.address,
        action=entry.action,
        action_label=label,
        broker=entry.broker_name or None,
        broker_id=entry.broker_id,
        vhost=entry.vhost or None,
        object=entry.subject or None,
        outcome=audit_queries.get_entry_state(entry),
        result=result,
        changes=changes if all_changes else changes[:LISTED_CHANGES],
        changes_truncated=not all_changes and len(changes) > LISTED_CHANGES,
        details=details,
        summary=f"{label}: {target}" if target else label,
    )


def list_changed_fields(changes: Sequence[ObjectChange]) -> list[str]:
    """Return the names of the changed fields if the action edited exactly one object."""
    if len(changes) != 1 or changes[0].before is None or changes[0].after is None:
        return []
    return sorted(changes[0].before | changes[0].after)


def iter_csv_chunks(rights: Rights, entries: QuerySet[AuditEntry]) -> Iterator[bytes]:
    """Yield CSV chunks, newest first. Each has its own query, so that no transaction stays open during a download."""
    yield ("\ufeff" + format_csv_line(CSV_COLUMNS)).encode()
    remaining = entries = prefetch_entry_details(entries, all_changes=True).order_by("-id")
    while chunk := list(remaining[:_CSV_CHUNK]):
        records = (build_audit_record(rights, entry, all_changes=True).model_dump() for entry in chunk)
        yield "".join(
            format_csv_line(_format_csv_cell(record[name]) for name in CSV_COLUMNS) for record in records
        ).encode()
        remaining = entries.filter(pk__lt=chunk[-1].pk)


def _list_object_changes(entry: AuditEntry, details: dict[str, Any]) -> list[ObjectChange]:
    stored: list[AuditChange] = entry.loaded_changes  # type: ignore[attr-defined] # set by `prefetch_entry_details`
    if stored or entry.outcome != ActionOutcome.DONE:
        return [ObjectChange(object=row.subject or entry.subject, before=row.before, after=row.after) for row in stored]
    # Alert rules and history retention keep both versions in the entry's details.
    names = ("from", "to") if entry.action == "broker.retention" else ("before", "after")
    before, after = (value if isinstance(value := details.get(name), dict) and value else None for name in names)
    fields = diff_fields(before, after)
    return [ObjectChange(object=entry.subject, before=fields[0], after=fields[1])] if fields else []


def _format_csv_cell(value: object) -> str:
    if isinstance(value, dict | list):
        return json.dumps(value, ensure_ascii=False) if value else ""
    return "" if value is None else escape_spreadsheet_formula(str(value))


def _format_rfc3339(at: datetime) -> str:
    return at.astimezone(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
