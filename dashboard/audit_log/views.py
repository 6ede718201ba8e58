"""The audit log at /settings/audit, newest first."""

import json
from dataclasses import dataclass
from typing import Any

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import urlencode
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.rights import get_request_rights
from dashboard.audit_log.forms import AuditFilterForm
from dashboard.audit_log.forwarding import get_forwarding_status
from dashboard.audit_log.queries import VisibleAuditEntry, build_visible_audit_entries
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.targets import describe_target
from dashboard.audit_log.records import (
    LISTED_CHANGES,
    AuditRecord,
    ObjectChange,
    build_audit_record,
    list_changed_fields,
    prefetch_entry_details,
)
from dashboard.core.ids import parse_whole_number
from dashboard.core.time_range.period import parse_period

# The icon and tone of each outcome.
_STATES = {
    "done": ("ok", "idle"),
    "refused": ("stopped", "warning"),
    "failed": ("critical", "critical"),
    "cancelled": ("stopped", "idle"),
    "unknown": ("doubt", "warning"),
    "running": ("running", "notice"),
    "doubt": ("doubt", "warning"),
}
# An edit of up to this many fields is visible without opening the entry's details.
_INLINE_FIELDS = 3


@dataclass(frozen=True, slots=True)
class ObjectChangeRow:
    """An object's changes. `fields` holds (name, old value, new value) tuples, with "" for an unset value."""

    subject: str
    verb: str
    fields: list[tuple[str, str, str]]


@dataclass(frozen=True, slots=True)
class AuditRow:
    activity: VisibleAuditEntry
    icon: str
    tone: str
    details: str
    changes: list[ObjectChangeRow]
    is_truncated: bool
    changed_fields: list[str]

    @property
    def target(self) -> str:
        """What the action changed, and for whom. Empty if that would only repeat the member's name."""
        entry = self.activity.entry
        target = describe_target(entry, self.activity.details, () if self.has_inline_changes else self.changed_fields)
        return "" if target == entry.who and not entry.broker_name else target

    @property
    def has_inline_changes(self) -> bool:
        first = self.changes[0] if len(self.changes) == 1 else None
        return first is not None and first.verb == "Changed" and len(first.fields) <= _INLINE_FIELDS


@require_safe
def audit_log_page(request: HttpRequest) -> HttpResponse:
    rights = get_request_rights(request)
    form = AuditFilterForm(request.GET.dict(), audit_queries.list_filter_choices(rights))
    period = parse_period(request.GET.dict(), clock.now_ms())
    filters = form.to_filter(period)
    before, after = (parse_whole_number(request.GET.get(name, "")) for name in ("before", "after"))
    page = audit_queries.paginate_entries(
        prefetch_entry_details(audit_queries.filter_entries(rights, filters)), before=before, after=after
    )
    context = {
        "rows": [
            _build_audit_row(one, build_audit_record(rights, one.entry))
            for one in build_visible_audit_entries(rights, page.entries)
        ],
        "shown": page,
        "form": form,
        "period": period,
        "is_filtered": filters != audit_queries.Filter(),
        "sees_all": rights.is_global_admin,
        "csv_url": _build_csv_url(filters),
        "listed_changes": LISTED_CHANGES,
        "forwarding": get_forwarding_status() if rights.is_global_admin else None,
    }
    return render(request, "audit_log/page.html", context)


def _build_audit_row(activity: VisibleAuditEntry, record: AuditRecord) -> AuditRow:
    details = json.dumps(record.details, ensure_ascii=False, indent=1) if record.details else ""
    changes = [_build_change_row(change) for change in record.changes]
    fields = list_changed_fields(record.changes)
    return AuditRow(activity, *_STATES[activity.state], details, changes, record.changes_truncated, fields)


def _build_change_row(change: ObjectChange) -> ObjectChangeRow:
    verb = "Created" if change.before is None else "Deleted" if change.after is None else "Changed"
    before, after = change.before or {}, change.after or {}
    fields = [
        (name, _format_value(before.get(name)), _format_value(after.get(name))) for name in sorted(before | after)
    ]
    return ObjectChangeRow(change.object, verb, fields)


def _format_value(value: Any) -> str:
    if value is None:
        return ""
    return value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)


def _build_csv_url(filters: audit_queries.Filter) -> str:
    query = {
        "from": _format_unix_seconds(filters.start_ms),
        "to": _format_unix_seconds(filters.end_ms),
        "user": filters.who,
        "action": filters.action,
        "object": filters.subject,
        "broker": filters.broker,
        "outcome": filters.outcome,
    }
    encoded = urlencode({name: value for name, value in query.items() if value})
    return f"{reverse('api:export_audit_entries')}?{encoded}".rstrip("?")


def _format_unix_seconds(at_ms: int | None) -> str:
    return "" if at_ms is None else f"{at_ms / 1000:.3f}".removesuffix(".000")


urlpatterns: list[URLPattern] = [path("settings/audit", audit_log_page, name="audit")]
