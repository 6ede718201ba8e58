"""The dialogs that put back or erase the messages that a job removed."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.jobs.services import JobError
from brokers.messages.errors import MessagesError
from brokers.messages.index.attempts import count_returned_originals
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.messages.actions.erase import describe_erasure, erase_job_copies, preview_erasure
from dashboard.messages.actions.put_back import require_undo_copies, returns_to_archive, start_undo_put_back
from dashboard.messages.queries.replays.undo import describe_duplicate_risk
from dashboard.messages.queries.replays.visible_replays import get_replay_or_404
from dashboard.messages.views.erase import confirm_and_erase
from dashboard.messages.views.selection_actions import render_action_error


@require_http_methods(["GET", "POST"])
def put_back_dialog(request: HttpRequest, replay_id: int) -> HttpResponse:
    replay = get_replay_or_404(get_request_rights(request), replay_id)
    actor = get_request_actor(request)
    back_url = reverse("pages:replay", args=[replay_id])
    try:
        if request.method == "POST":
            started = start_undo_put_back(actor, replay.job, skips_returned="skip_returned" in request.POST)
            return redirect("pages:replay", started.pk)
        broker, count = require_undo_copies(replay.job)
        require_permission(actor.rights, Permission.REPLAY, broker, replay.spec.vhost, replay.spec.queue)
        returned = count_returned_originals(replay.job.pk).total()
    except (ActionRefusedError, JobError, MessagesError) as error:
        return render_action_error(request, "Put back", str(error), back_url)
    context = {
        "returned": returned,
        "unidentified": max(min(replay.result.most_failed, count) - returned, 0),
        "broker": broker,
        "spec": replay.spec,
        "count": count,
        "returns_to_archive": returns_to_archive(replay.job),
        "warning": describe_duplicate_risk(replay.job),
        "back_url": back_url,
    }
    return render(request, "messages/replays/undo_put_back.html", context)


@require_http_methods(["GET", "POST"])
def erase_dialog(request: HttpRequest, replay_id: int) -> HttpResponse:
    job = get_replay_or_404(get_request_rights(request), replay_id).job
    actor = get_request_actor(request)
    return confirm_and_erase(
        request,
        lambda: preview_erasure(actor, job),
        lambda consent: describe_erasure(erase_job_copies(actor, job, consent)),
        reverse("pages:replay", args=[replay_id]),
    )


urlpatterns: list[URLPattern] = [
    path("replays/<id:replay_id>/put-back", put_back_dialog, name="undo_put_back"),
    path("replays/<id:replay_id>/erase", erase_dialog, name="undo_erase"),
]
