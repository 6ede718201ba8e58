"""The dialog that exports selected messages."""

from __future__ import annotations

from collections.abc import Sequence

from django.http import HttpRequest, HttpResponseBase
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.content.reading import load_content_reader
from brokers.messages.scans.export import ScanExport
from brokers.messages.scans.store import ScanUnavailableError
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights
from dashboard.core.api.errors import ProblemError
from dashboard.messages.api.message_export import stream_messages
from dashboard.messages.queries.selected import find_selected_messages, read_param
from dashboard.messages.views.selection_actions import render_action_error


@require_safe
def export_selection(request: HttpRequest, broker_id: int) -> HttpResponseBase:
    rights = get_request_rights(request)
    try:
        found = find_selected_messages(rights, get_broker_or_404(rights, broker_id), request.GET)
    except ScanUnavailableError as error:
        back_url = build_dead_letters_url(broker_id, read_param(request.GET, "vhost"), read_param(request.GET, "name"))
        return render_action_error(request, "Export", error.detail, back_url)
    export = ScanExport(found.scan, found.selected.index, found.selected.mask)
    return render_export(request, [export], found.facts, found.back_url)


def render_export(
    request: HttpRequest, exports: Sequence[ScanExport], facts: Sequence[tuple[str, str]], back_url: str
) -> HttpResponseBase:
    """Return the dialog, or the file if the URL has the `download` parameter."""
    if "download" in request.GET:
        try:
            return stream_messages(request, get_request_actor(request), exports)
        except ProblemError:
            return render_action_error(request, "Export", "Too many downloads are running. Try again later.", back_url)
    context = {
        "count": sum(export.count for export in exports),
        "too_large": sum(export.too_large for export in exports),
        "is_masked": load_content_reader().has_masking_rules,
        "facts": facts,
        "back_url": back_url,
    }
    return render(request, "messages/export.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/export", export_selection, name="scan_export")
]
