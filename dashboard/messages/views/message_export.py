"""The dialog that exports selected messages."""

from collections.abc import Sequence
from http import HTTPStatus

from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.content.reading import Content, load_content_reader
from brokers.messages.errors import MaskedExportError
from brokers.messages.index.export import ScanExport
from brokers.messages.index.store import ScanUnavailableError
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.core.api.errors import ProblemError
from dashboard.core.responses import build_download_response
from dashboard.messages.api.message_export import stream_messages
from dashboard.messages.forms.content import ExportRevealForm
from dashboard.messages.queries.message_view import encode_message_as_json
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
    actor = get_request_actor(request)
    try:
        if "download" in request.GET:
            reveal = read_param(request.GET, "reveal")
            return stream_messages(request, actor, exports, reveal=reveal, allow_masks="masked" in request.GET)
        has_masks = any(export.has_masks(load_content_reader(export.scan.queue)) for export in exports)
    except MaskedExportError as error:
        return _render_failure(request, f"{error.detail} Enter a reason, or download a masked copy.", back_url)
    except (ProblemError, ScanUnavailableError) as error:
        return _render_failure(request, error.detail, back_url)
    except ActionRefusedError as error:
        return _render_failure(request, str(error), back_url)
    scans = [export.scan for export in exports if export.count]
    context = {
        "count": sum(export.count for export in exports),
        "too_large": sum(export.too_large for export in exports),
        "has_masks": has_masks,
        "may_reveal": all(
            actor.rights.has_permission(Permission.REVEAL, one.broker_id, one.vhost, one.queue) for one in scans
        ),
        "reveal_form": ExportRevealForm(),
        "hidden": [(name, value) for name, values in request.GET.lists() for value in values],
        "facts": facts,
        "back_url": back_url,
    }
    return render(request, "messages/export.html", context)


def download_one_message(request: HttpRequest, content: Content, number: int, back_url: str) -> HttpResponse:
    """Return a message as a file. If it has masked values, the URL must have the `masked` parameter."""
    if content.masked_value_count and "masked" not in request.GET:
        return _render_failure(request, "This message has masked values. Reload the page for a masked copy.", back_url)
    data = encode_message_as_json(content.export())
    return build_download_response(data, "application/json", f"message-{number}.json")


def _render_failure(request: HttpRequest, problem: str, back_url: str) -> HttpResponse:
    response = render_action_error(request, "Export", problem, back_url)
    response.status_code = HTTPStatus.CONFLICT
    return response


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/export", export_selection, name="scan_export")
]
