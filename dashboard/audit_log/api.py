"""`/audit`: the audit log as JSON or CSV."""

from typing import Any, Literal

from django.http import HttpRequest, StreamingHttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from dashboard.accounts.api import streaming
from dashboard.accounts.api.auth import get_api_rights
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.records import AuditRecord, build_audit_record, iter_csv_chunks, prefetch_entry_details
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_error_response, build_openapi_media_types
from dashboard.core.api.schemas import Id, Page, PageQuery, Text, build_page
from dashboard.core.api.timestamps import FORMATS

router = Router(tags=["audit"])
Outcome = Literal["running", "done", "refused", "failed", "cancelled", "unknown", "doubt"]
_CSV_RESPONSE = {
    "responses": {
        200: build_openapi_media_types({"text/csv": "One row per entry."}),
        429: build_openapi_error_response(429),
    }
}


class AuditFilters(Schema):
    """Filters for the audit log."""

    from_: str = Field("", alias="from", description=f"Only entries at or after this time. {FORMATS}.")
    to: str = Field("", description=f"Only entries before this time. {FORMATS}.")
    user: Text = Field("", max_length=150, description="A username.")
    action: Text = Field("", max_length=60, description="An action, such as `queue.delete`, or a prefix: `queue.*`.")
    object: Text = Field("", max_length=255, description="Part of an object's name. Not case-sensitive.")
    broker: Text = Field("", max_length=80, description="The broker's name at the time of the action.")
    vhost: Text = Field("", max_length=255)
    outcome: Outcome | None = Field(None, description="`doubt` means that Warren stopped during the action.")


class AuditQuery(PageQuery, AuditFilters):
    """Filters and paging for the audit log."""

    before_id: Id | None = Field(None, description="Only entries with a lower ID. `next` uses this parameter.")


@router.get("/audit", operation_id="list_audit_entries", response=Page[AuditRecord], summary="List audit log entries")
def list_audit_entries(request: HttpRequest, query: Query[AuditQuery]) -> dict[str, Any]:
    """List audit log entries, newest first.

    You see your own actions, and other users' actions on the brokers and vhosts that you administer. Paging with the
    `next` URL never skips or repeats an entry, even while new entries are being written.
    """
    reader = get_api_rights(request)
    entries = audit_queries.filter_entries(reader, _build_filter(query))
    before_id = query.before_id or (entries.values_list("pk", flat=True).first() or 0) + 1
    entries = entries.filter(pk__lt=before_id)
    records = [build_audit_record(reader, entry) for entry in prefetch_entry_details(entries)[query.page_slice]]
    page = build_page(request, query, records, entries.count())
    if page["next"] and query.before_id is None:
        page["next"] += f"&before_id={before_id}"
    return page


@router.get(
    "/audit.csv",
    operation_id="export_audit_entries",
    summary="Export the audit log as CSV",
    openapi_extra=_CSV_RESPONSE,
)
def export_audit_entries(request: HttpRequest, query: Query[AuditFilters]) -> StreamingHttpResponse:
    """Export the matching audit log entries as CSV, newest first.

    The `changes` and `details` columns contain JSON.
    """
    reader = get_api_rights(request)
    chunks = iter_csv_chunks(reader, audit_queries.filter_entries(reader, _build_filter(query)))
    return streaming.build_download_response(request, reader, chunks, "text/csv", "audit-log.csv")


@router.get(
    "/audit/{id:entry_id}", operation_id="get_audit_entry", response=AuditRecord, summary="Get an audit log entry"
)
def get_audit_entry(request: HttpRequest, entry_id: int) -> AuditRecord:
    """Return an audit log entry with the full list of changes that its action made."""
    reader = get_api_rights(request)
    entry = (
        prefetch_entry_details(audit_queries.get_visible_entries(reader), all_changes=True).filter(pk=entry_id).first()
    )
    if entry is None:
        raise ProblemError(404, "Audit log entry not found.")
    return build_audit_record(reader, entry, all_changes=True)


def _build_filter(query: AuditFilters) -> audit_queries.Filter:
    start_ms, end_ms = (
        timestamps.parse_timestamp_field("from", query.from_),
        timestamps.parse_timestamp_field("to", query.to),
    )
    if start_ms is not None and end_ms is not None and start_ms > end_ms:
        raise ProblemError(422, errors={"from": "`from` must not be later than `to`."})
    return audit_queries.Filter(
        who=query.user,
        broker=query.broker,
        vhost=query.vhost,
        action=query.action,
        subject=query.object,
        outcome=query.outcome or "",
        start_ms=start_ms,
        end_ms=end_ms,
    )
