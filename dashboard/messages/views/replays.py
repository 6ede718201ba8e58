"""Views for listing, showing and controlling replays."""

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_POST, require_safe

from brokers.core import clock
from brokers.jobs.services import JobError
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights
from dashboard.messages.actions import replay_controls
from dashboard.messages.actions.replay_choices import answer_that_consumer_doesnt_retry
from dashboard.messages.forms.replay import parse_replay_rate
from dashboard.messages.queries.replays.page import build_replay_page
from dashboard.messages.queries.replays.params import Show, parse_page_number, parse_replay_filter
from dashboard.messages.queries.replays.replay_list import build_replay_list
from dashboard.messages.queries.replays.visible_replays import get_replay_or_404

_SHOWS = ((Show.ALL, "All"), (Show.LIVE, "In progress"), (Show.FAILED, "Failed"))


@require_safe
def replay_list_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the replays whose source queue is in the selected broker and vhost."""
    rights, params = get_request_rights(request), request.GET
    broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
    page = build_replay_list(
        rights,
        timezone.get_current_timezone(),
        parse_replay_filter(params.get("show")),
        parse_page_number(params.get("page")),
        broker_id=broker_id,
        vhost=params.get("vhost", ""),
    )
    return render(
        request, "messages/replays/list.html", {"broker": broker, "list": page, "live": page.cells, "shows": _SHOWS}
    )


@require_safe
def replay_detail(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Show a replay, optionally listing only its unconfirmed messages."""
    page = build_replay_page(
        get_request_rights(request),
        replay_id,
        timezone.get_current_timezone(),
        clock.now_ms(),
        open_only=request.GET.get("letters") == "open",
        number=parse_page_number(request.GET.get("page")),
    )
    if page is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    return render(request, "messages/replays/replay.html", {"page": page, "live": page.cells})


@require_POST
def pause_resume_or_cancel_replay(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Pause, resume or cancel a replay. When resuming, the user can also change its rate limit and protection."""
    replay = get_replay_or_404(get_request_rights(request), replay_id)
    verb = next((verb for verb in replay_controls.VERBS if verb == request.POST.get("do")), None)
    if verb is None:
        raise Http404("Unknown action.")
    actor = get_request_actor(request)
    try:
        if verb == "resume" and "rate" in request.POST:
            replay_controls.set_replay_rate(actor, replay.job, parse_replay_rate(request.POST["rate"]))
        if verb == "resume" and "unprotected" in request.POST:
            replay_controls.disable_replay_protection(actor, replay.job)
        if verb == "resume" and "skip_undo" in request.POST:
            replay_controls.disable_undo(actor, replay.job)
        job = replay_controls.pause_resume_or_cancel_replay(actor, replay.job, verb)
    except (ActionRefusedError, JobError) as error:
        messages.warning(request, str(error))
    else:
        if job.asked:
            messages.info(request, "Stopping after the messages in flight.")
    return redirect("pages:replay", replay_id)


@require_POST
def answer_retry_question(request: HttpRequest, replay_id: int) -> HttpResponse:
    replay = get_replay_or_404(get_request_rights(request), replay_id)
    try:
        answer_that_consumer_doesnt_retry(get_request_actor(request), replay, request.POST.get("queue", ""))
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    else:
        messages.success(request, "Saved. Warren won’t hold back this queue’s messages or keep their originals longer.")
    return redirect("pages:replay", replay_id)


urlpatterns: list[URLPattern] = [
    path("replays", replay_list_page, name="replays"),
    path("brokers/<id:broker_id>/replays", replay_list_page, name="broker_replays"),
    path("replays/<id:replay_id>", replay_detail, name="replay"),
    path("replays/<id:replay_id>/steer", pause_resume_or_cancel_replay, name="replay_steer"),
    path("replays/<id:replay_id>/doesnt-retry", answer_retry_question, name="replay_doesnt_retry"),
]
