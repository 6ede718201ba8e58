"""The checks, warnings and errors that pages show for actions on selected messages."""

from collections import Counter
from http import HTTPStatus
from typing import Final

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.sending.preparing.route_lookup import count_by_source_queue
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing.keys import BudgetSpentError
from dashboard.accounts.guards import get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.messages.queries.peek_callout import parse_message_count
from dashboard.messages.queries.replays.checks import (
    check_scan_selection,
)
from dashboard.messages.queries.replays.redeliveries import fetch_redelivery_warning
from dashboard.messages.queries.selected import find_selected_messages, read_param


@require_safe
def render_pre_replay_checks(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render the "Before you replay" checks, using the vhost's bindings to find where the messages would go.

    If that routing can't be determined, respond with 204 so that htmx leaves the page unchanged.
    """
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    try:
        found = find_selected_messages(rights, broker, request.GET)
        sample = ScanSelectionSummary(found.scan, found.selected).iter_sample(Counter())
        scan = found.scan
        targets = count_by_source_queue(broker, scan.vhost, scan.queue, sample, is_archive=scan.is_archive)
    except ScanUnavailableError, BrokerError, BudgetSpentError:
        return HttpResponse(status=HTTPStatus.NO_CONTENT)
    return render(
        request, "messages/replays/checks.html", {"checks": check_scan_selection(rights, broker, found, targets)}
    )


@require_safe
def render_redelivery_warning(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render the warning that an action uses up redeliveries in a queue, or nothing if it doesn't."""
    rights = get_request_rights(request)
    broker, vhost = get_broker_or_404(rights, broker_id), read_param(request.GET, "vhost")
    require_permission(rights, Permission.REPLAY, broker, vhost, read_param(request.GET, "name"))
    queue, removed_count = read_param(request.GET, "name"), parse_message_count(request.GET.get("removed", ""))
    warning = fetch_redelivery_warning(broker, vhost, queue, removed_count) if vhost and queue else ""
    return render(request, "common/confirmations/warning.html", {"warning": warning})


def render_action_error(request: HttpRequest, verb: str, problem: str, back_url: str) -> HttpResponse:
    context = {"title": f"{verb} messages", "problem": problem, "back_url": back_url}
    return render(request, "messages/replays/unavailable.html", context)


_BASE: Final = "brokers/<id:broker_id>/dead-letters"
urlpatterns: list[URLPattern] = [
    path(f"{_BASE}/checks", render_pre_replay_checks, name="replay_checks"),
    path(f"{_BASE}/redeliveries", render_redelivery_warning, name="redelivery_warning"),
]
