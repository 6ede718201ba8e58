"""The dialogs that put back or erase the messages that a job removed."""

from __future__ import annotations

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.jobs.services import JobError
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions.erase import describe_erasure, erase_job_copies, preview_erasure
from dashboard.messages.actions.put_back import choose_put_back_target, require_undo_copies, start_undo_put_back
from dashboard.messages.queries.replays.undo import describe_duplicate_risk
from dashboard.messages.queries.replays.visible_replays import Replay, get_visible_replay
from dashboard.messages.views.selection_actions import render_action_error


@require_http_methods(["GET", "POST"])
def put_back_dialog(request: HttpRequest, replay_id: int) -> HttpResponse:
    replay = _get_replay_or_404(request, replay_id)
    actor = get_request_actor(request)
    back_url = reverse("pages:replay", args=[replay_id])
    try:
        if request.method == "POST":
            return redirect("pages:replay", start_undo_put_back(actor, replay.job).pk)
        broker, count = require_undo_copies(replay.job)
    except (ActionRefusedError, JobError) as error:
        return render_action_error(request, "Put back", str(error), back_url)
    require_permission(actor.rights, Permission.REPLAY, broker, replay.spec.vhost)
    context = {
        "broker": broker,
        "spec": replay.spec,
        "count": count,
        "target": choose_put_back_target(replay.job),
        "warning": describe_duplicate_risk(replay.job),
        "back_url": back_url,
    }
    return render(request, "messages/replays/undo_put_back.html", context)


@require_http_methods(["GET", "POST"])
def erase_dialog(request: HttpRequest, replay_id: int) -> HttpResponse:
    job = _get_replay_or_404(request, replay_id).job
    actor = get_request_actor(request)
    back_url = reverse("pages:replay", args=[replay_id])
    consent = parse_posted_confirmation(request)
    try:
        if not consent.token:
            return render_confirmation_page(request, preview_erasure(actor, job), back_url)
        count = erase_job_copies(actor, job, consent)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back_url)
    except ActionRefusedError as error:
        return render_action_error(request, "Erase", str(error), back_url)
    messages.success(request, describe_erasure(count))
    return redirect(back_url)


def _get_replay_or_404(request: HttpRequest, replay_id: int) -> Replay:
    replay = get_visible_replay(get_request_rights(request), replay_id)
    if replay is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    return replay


urlpatterns: list[URLPattern] = [
    path("replays/<id:replay_id>/put-back", put_back_dialog, name="undo_put_back"),
    path("replays/<id:replay_id>/erase", erase_dialog, name="undo_erase"),
]
