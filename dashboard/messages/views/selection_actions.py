"""Dialogs for replaying, archiving or deleting selected messages.

They use the stored results of a queue scan, so opening a dialog doesn't read the queue.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers import clock
from brokers.jobs.services import JobError
from brokers.messages.replay.sources import SourceFinder
from brokers.messages.replay.spec import HOLD_AFTER
from brokers.messages.scans.store import ScanUnavailableError
from brokers.nul_characters import remove_nul_characters
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing_keys import BudgetSpentError
from brokers.registry.models import Broker
from brokers.topology.reading import get_possibly_stale_topology
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import create_confirmation_prompt, parse_posted_confirmation
from dashboard.common.links.queues import build_dead_letters_url
from dashboard.core.wording import format_quantity
from dashboard.messages.actions import replays as acting
from dashboard.messages.actions.replay_confirmation import preview_replay
from dashboard.messages.actions.replay_request import Away, ReplayRequest
from dashboard.messages.actions.scan_selections import limit_to_selection
from dashboard.messages.forms.selection_replay import SelectionReplayForm
from dashboard.messages.queries.peek_callout import parse_message_count
from dashboard.messages.queries.replays.checks import (
    PreReplayCheck,
    check_for_duplicate_deliveries,
    count_messages_by_target_queue,
    run_replay_checks,
)
from dashboard.messages.queries.replays.dry_run import DryRunSummary, summarize_dry_run
from dashboard.messages.queries.replays.redeliveries import fetch_redelivery_warning
from dashboard.messages.queries.replays.replay_targets import list_target_queue_names
from dashboard.messages.queries.selected import ScanSelection, find_selected_messages, read_param

_VERBS: Final = {"": "Replay", "inbox": "Archive", "nowhere": "Delete"}
_SELECTION_FIELDS: Final = (
    "vhost",
    "name",
    "scan",
    "group",
    "digest",
    "text",
    "field",
    "value",
    "came_back",
    "archived",
    "variant",
    "q",
)


@require_http_methods(["GET", "POST"])
def replay_archive_or_delete_dialog(request: HttpRequest, broker_id: int, away: Away) -> HttpResponse:
    """Show a dialog to replay, archive or delete the selected messages, and start the job once the user confirms."""
    rights = get_request_rights(request)
    broker, query = get_broker_or_404(rights, broker_id), _read_selection_params(request)
    vhost, queue = remove_nul_characters(query.get("vhost", "")), query.get("name", "")
    require_permission(rights, Permission.REPLAY, broker, vhost)
    if away == "nowhere":
        require_permission(rights, Permission.PURGE, broker, vhost)
    try:
        found = find_selected_messages(rights, broker, query)
    except ScanUnavailableError as error:
        return render_action_error(request, _VERBS[away], error.detail, build_dead_letters_url(broker.pk, vhost, queue))
    # A list posts its checkboxes. Without any, the selection would be the whole scan.
    if request.method == "POST" and "shown" not in request.POST and not ({"digest", "group"} & set(request.POST)):
        return render_action_error(
            request, _VERBS[away], "Select at least one message or failure group.", found.back_url
        )
    if not found.selected.count:
        return render_action_error(
            request, _VERBS[away], "These messages were already replayed, archived or deleted.", found.back_url
        )
    query["scan"] = str(found.selected.scan_id)
    job_request = limit_to_selection(ReplayRequest(vhost, found.scan.queue, away=away), found.scan, found.selected)
    context: dict[str, Any] = {"broker": broker, "found": found, "away": away, "verb": _VERBS[away]}
    context["selection_fields"] = [(name, value) for name, values in query.lists() for value in values]
    form = None if away else _build_replay_target_form(request, found)
    if form is not None:
        context |= {"form": form, "queues": list_target_queue_names(broker.pk, vhost, found.scan.queue)}
    try:
        if form is not None and not form.is_valid():
            # Only the preview is refreshed while the user types, so errors are shown there.
            context["todo"] = " ".join(str(error) for errors in form.errors.values() for error in errors)
            form.errors.clear()
        else:
            job_request = form.apply_to_replay_request(job_request) if form else job_request
            result = _preview_or_start_job(request, broker, found, job_request)
            if isinstance(result, HttpResponse):
                return result
            context |= result
    except (ActionRefusedError, JobError) as error:
        context["problem"] = str(error)
    is_rejected = request.POST.get("do") == "start"
    status = HTTPStatus.UNPROCESSABLE_ENTITY if is_rejected else HTTPStatus.OK
    return render(request, "messages/replays/selection.html", _build_dialog_context(context), status=status)


def _preview_or_start_job(
    request: HttpRequest, broker: Broker, found: ScanSelection, job_request: ReplayRequest
) -> HttpResponse | dict[str, Any]:
    """If the user has confirmed the job, start it and return a redirect. Otherwise, return the context for a preview.

    Raises ActionRefusedError or JobError.
    """
    actor, reason, now_ms = get_request_actor(request), "", clock.now_ms()
    report = acting.forecast_replay_from_stored_scan(actor, broker, job_request)
    summary = summarize_dry_run(report, now_ms)
    if request.POST.get("do") == "start":
        try:
            if request.POST.get("shown") == str(summary.go):
                job = acting.start_audited_replay(
                    actor, broker, job_request, summary, parse_posted_confirmation(request)
                )
                return redirect("pages:replay", job.pk)
            reason = "The target or the number of messages has changed."
        except ConfirmationRequiredError as error:
            reason = error.reason or "Review the details below."
    plan = summary.build_start_button(dead=True, first=None, canary=job_request.canary, away=job_request.away)
    return {
        "summary": summary,
        "button": plan.button,
        "checks": []
        if job_request.away
        else _run_pre_replay_checks(request, broker, found, _count_messages_by_target_queue(summary)),
        "prompt": replace(
            create_confirmation_prompt(request, preview_replay(broker, job_request, report)), reason=reason
        ),
    }


@require_safe
def render_pre_replay_checks(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render the "Before you replay" checks, using the vhost's bindings to find where the messages would go.

    If that routing can't be determined, respond with 204 so that htmx leaves the page unchanged.
    """
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    try:
        found = find_selected_messages(rights, broker, request.GET)
        targets = count_messages_by_target_queue(
            found.selected.counts_by_route.items(),
            SourceFinder(found.scan.queue, get_possibly_stale_topology(broker, found.scan.vhost)),
        )
    except (ScanUnavailableError, BrokerError, BudgetSpentError):
        return HttpResponse(status=HTTPStatus.NO_CONTENT)
    return render(
        request, "messages/replays/checks.html", {"checks": _run_pre_replay_checks(request, broker, found, targets)}
    )


@require_safe
def render_redelivery_warning(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render the warning that an action uses up redeliveries in a queue, or nothing if it doesn't."""
    rights = get_request_rights(request)
    broker, vhost = get_broker_or_404(rights, broker_id), read_param(request.GET, "vhost")
    require_permission(rights, Permission.REPLAY, broker, vhost)
    queue, removed_count = read_param(request.GET, "name"), parse_message_count(request.GET.get("removed", ""))
    warning = fetch_redelivery_warning(broker, vhost, queue, removed_count) if vhost and queue else ""
    return render(request, "common/confirmations/warning.html", {"warning": warning})


def _count_messages_by_target_queue(summary: DryRunSummary) -> Counter[str]:
    targets: Counter[str] = Counter()
    for way in summary.ways:
        targets.update(dict.fromkeys(way.queues, way.count))
    return targets


def _run_pre_replay_checks(
    request: HttpRequest, broker: Broker, found: ScanSelection, targets: Counter[str]
) -> list[PreReplayCheck]:
    scan, selected = found.scan, found.selected
    checks = run_replay_checks(
        get_request_rights(request),
        broker,
        scan.vhost,
        scan.queue,
        targets,
        found.find_last_failure_timestamp(),
        scan.scanned_ms or 0,
        clock.now_ms(),
        is_partial=bool(scan.limit_reason),
    )
    checks += check_for_duplicate_deliveries(targets, selected.count)
    if often := sum(count for replays, count in selected.counts_by_times_replayed.items() if replays >= HOLD_AFTER):
        checks.append(
            PreReplayCheck(
                "warning",
                f"{format_quantity(often, 'message')} already failed again after {HOLD_AFTER} or more replays.",
            )
        )
    return checks


def _read_selection_params(request: HttpRequest) -> QueryDict:
    query = QueryDict(mutable=True)
    for name in _SELECTION_FIELDS:
        if values := request.POST.getlist(name) or request.GET.getlist(name):
            query.setlist(name, values)
    return query


def _build_replay_target_form(request: HttpRequest, found: ScanSelection) -> SelectionReplayForm:
    routes = [route for route in found.selected.counts_by_route if route is not None]
    data = {name: request.POST.get(name, "") for name in SelectionReplayForm.base_fields if name in request.POST}
    return SelectionReplayForm(data, has_origins=bool(routes))


def _build_dialog_context(context: dict[str, Any]) -> dict[str, Any]:
    facts = context["found"].facts
    return (
        dict.fromkeys(("form", "summary", "prompt", "problem", "todo", "button", "checks")) | context | {"facts": facts}
    )


def render_action_error(request: HttpRequest, verb: str, problem: str, back_url: str) -> HttpResponse:
    context = {"title": f"{verb} messages", "problem": problem, "back_url": back_url}
    return render(request, "messages/replays/unavailable.html", context)


_BASE: Final = "brokers/<id:broker_id>/dead-letters"
urlpatterns: list[URLPattern] = [
    path(f"{_BASE}/replay", replay_archive_or_delete_dialog, {"away": ""}, name="replay_selection"),
    path(f"{_BASE}/archive", replay_archive_or_delete_dialog, {"away": "inbox"}, name="archive_selection"),
    path(f"{_BASE}/delete", replay_archive_or_delete_dialog, {"away": "nowhere"}, name="delete_selection"),
    path(f"{_BASE}/checks", render_pre_replay_checks, name="replay_checks"),
    path(f"{_BASE}/redeliveries", render_redelivery_warning, name="redelivery_warning"),
]
