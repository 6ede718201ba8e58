"""The report of an access review: a printable page, CSV files and JSON."""

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from dashboard.access.queries.markup import render_quoted_text_as_code
from dashboard.access.queries.reviews.current_report import read_report
from dashboard.access.queries.reviews.report import compute_report_checksum, encode_report
from dashboard.access.queries.reviews.report_members import read_review_members
from dashboard.access.queries.reviews.report_summary import summarize_report
from dashboard.access.queries.reviews.report_tables import TABLES, iter_csv_lines, iter_member_rows
from dashboard.access.queries.reviews.rows import (
    build_permission_rows,
    describe_usage_data_limitations,
    summarize_usage_data_coverage,
)
from dashboard.access.queries.reviews.visible import get_review_or_404
from dashboard.accounts.rights import get_request_rights
from dashboard.core.responses import CSV, build_download_response


@require_safe
def show_report(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    """Show the report, or download it as JSON or CSV. A CSV file holds one table, selected by `table`."""
    rights = get_request_rights(request)
    review = get_review_or_404(rights, broker_id, review_id)
    report, name = read_report(rights, review), f"access-review-{review.pk}"
    members = read_review_members(rights, review)
    match request.GET.get("format"):
        case "json":
            return build_download_response(review.report or encode_report(report), "application/json", f"{name}.json")
        case "csv":
            tables = {key: iter_rows(report) for key, (_, iter_rows) in TABLES.items()}
            tables["members"] = iter_member_rows(members)
            if (table := request.GET.get("table", "decisions")) not in tables:
                raise Http404(f"Choose one of these tables: {', '.join(tables)}.")
            return build_download_response(iter_csv_lines(report, tables[table]), CSV, f"{name}-{table}.csv")
    notes: dict[str, int] = {}
    rows = [
        (
            entry,
            build_permission_rows(entry.reviewed, entry.patterns),
            [notes.setdefault(text, len(notes) + 1) for text in describe_usage_data_limitations(entry.reviewed)],
        )
        for entry in report.entries
    ]
    context = {
        "broker": review.broker,
        "report": report,
        "rows": rows,
        "notes": list(notes),
        "summary": summarize_report(report, members),
        "warren": members,
        "has_abilities": any(entry.abilities for entry in report.entries) or bool(report.clients),
        "findings": [(finding, render_quoted_text_as_code(finding.text)) for finding in report.findings or ()],
        "sources": summarize_usage_data_coverage(report.coverage),
        "checksum": compute_report_checksum(review) if review.is_closed else "",
    }
    return render(request, "access/reviews/report.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/reviews/<id:review_id>/report", show_report, name="access_review_report"),
]
