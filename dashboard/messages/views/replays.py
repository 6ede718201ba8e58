"""Views for listing replays, showing one, and starting a new one after a dry run."""

from __future__ import annotations

import math
from dataclasses import replace
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

import msgspec
from django.contrib import messages
from django.core import signing
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import clock
from brokers.jobs.models import JobState
from brokers.jobs.services import JobError
from brokers.messages.groups.titles import find_group_title
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission, require_vhost_access
from dashboard.accounts.rights import Permission, Rights, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import create_confirmation_prompt, parse_posted_confirmation
from dashboard.common.links.queues import build_queue_url
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.core.ids import parse_id
from dashboard.messages.actions import replays as acting
from dashboard.messages.actions.replay_confirmation import preview_replay
from dashboard.messages.actions.replay_request import ReplayRequest, UnavailableSourceOrTargetError
from dashboard.messages.forms.replay import ReplayForm, parse_replay_params, parse_replay_rate
from dashboard.messages.queries.replays.dry_run import DryRunSummary, StartButton, summarize_dry_run
from dashboard.messages.queries.replays.page import build_progress_steps_for_form, build_replay_page
from dashboard.messages.queries.replays.params import Show, parse_page_number, parse_replay_filter
from dashboard.messages.queries.replays.replay_list import build_replay_list
from dashboard.messages.queries.replays.replay_targets import get_replay_target_choices, list_target_queue_names
from dashboard.messages.queries.replays.visible_replays import get_visible_replay

_SALT = "dry run summary"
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
    replay = get_visible_replay(get_request_rights(request), replay_id)
    verb = next((verb for verb in acting.VERBS if verb == request.POST.get("do")), None)
    if replay is None or verb is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    actor = get_request_actor(request)
    try:
        if verb == "resume" and "rate" in request.POST:
            rate = parse_replay_rate(request.POST["rate"])
            if rate != replay.spec.rate:
                acting.set_replay_rate(actor, replay.job, rate)
        if verb == "resume" and "unprotected" in request.POST:
            if replay.job.state == JobState.RUNNING:
                acting.pause_resume_or_cancel_replay(actor, replay.job, "pause")
            acting.disable_replay_protection(actor, replay.job)
        job = acting.pause_resume_or_cancel_replay(actor, replay.job, verb)
    except (ActionRefusedError, JobError) as error:
        messages.warning(request, str(error))
    else:
        if job.asked:
            messages.info(request, "Stopping after the messages in flight.")
    return redirect("pages:replay", replay_id)


@require_http_methods(["GET", "POST"])
def new_replay(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the replay form. On POST, do a dry run or start the replay.

    Only the messages that the last dry run showed are replayed, so the user must repeat the dry run after changing the
    form.
    """
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    entered = parse_replay_params(request.POST if request.method == "POST" else request.GET)
    require_vhost_access(rights, broker, entered["vhost"])
    require_permission(rights, Permission.REPLAY, broker, entered["vhost"])
    if "ticked" in request.GET and not entered["digests"] and not entered["groups"]:
        messages.warning(
            request, "Nothing was selected. Peek at the queue again, then select messages or failure groups."
        )
        return redirect(build_queue_url(broker.pk, entered["vhost"], entered["queue"]))
    entered, do = _apply_suggested_target(request, entered)
    if do not in {"try", "start"}:
        return _render_replay_form(request, broker, ReplayForm(initial=entered))
    form, target = ReplayForm(entered, initial=entered), _get_target_broker(rights, entered)
    if not form.is_valid():
        return _render_replay_form(request, broker, form)
    spec = form.to_replay_request(target)
    actor, reason = get_request_actor(request), ""
    try:
        if do == "start":
            try:
                job = acting.start_audited_replay(
                    actor, broker, spec, _load_previous_dry_run(request), parse_posted_confirmation(request)
                )
                return redirect("pages:replay", job.pk)
            except ConfirmationRequiredError as error:
                reason = error.reason or "Review this dry run first."
        report = acting.simulate_replay(actor, broker, spec)
    except UnavailableSourceOrTargetError as error:
        form.add_errors({error.field: str(error)})
        return _render_replay_form(request, broker, form)
    except (ActionRefusedError, JobError) as error:
        return _render_replay_form(request, broker, form, problem=str(error))
    dry_run = summarize_dry_run(report, clock.now_ms(), first=spec.first if spec.select.selects_all else None)
    prompt = replace(create_confirmation_prompt(request, preview_replay(broker, spec, report)), reason=reason)
    return _render_replay_form(request, broker, form, spec=spec, dry_run=dry_run, prompt=prompt)


def _apply_suggested_target(request: HttpRequest, entered: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Update the replay form's values if the user clicked a fix that the dry run suggested for the target.

    Return the values and the next step: "try" for a dry run, "start" to replay, or "" to just show the form.
    """
    if "gone" in request.POST:
        # The source queue no longer exists, so the user must name another queue for its messages.
        return entered | {"to": "queue", "to_queue": "", "source_queue": request.POST["gone"]}, ""
    do = request.POST.get("do", "")
    if do == "own_queue":
        # Other queues would receive duplicates, so repeat the dry run with only the source queue as the target.
        return entered | {"to": "own_queue"}, "try"
    return entered, do


def _get_target_broker(rights: Rights, entered: dict[str, Any]) -> Broker | None:
    """Return the target broker, or None if the messages stay on the source broker."""
    if not entered["to_broker"].strip():
        return None
    return get_broker_or_404(rights, parse_id(entered["to_broker"].strip()))


def _load_previous_dry_run(request: HttpRequest) -> DryRunSummary | None:
    """Return the dry run summary that was posted back in a signed form field, or None if the signature is invalid."""
    try:
        return msgspec.convert(signing.loads(request.POST.get("tried", ""), salt=_SALT), DryRunSummary)
    except signing.BadSignature:
        return None


def _render_replay_form(
    request: HttpRequest,
    broker: Broker,
    form: ReplayForm,
    *,
    spec: ReplayRequest | None = None,
    dry_run: DryRunSummary | None = None,
    **more: Any,
) -> HttpResponse:
    signed = signing.dumps(msgspec.to_builtins(dry_run), salt=_SALT, compress=True) if dry_run else ""
    rights, entered = get_request_rights(request), dict(form.initial)
    queue = find_queue(rights, broker.pk, entered["vhost"], entered["queue"], clock.now_ms())
    dead = queue is None or queue.detail.is_dead_letter_queue
    if not dead and dry_run is None and entered["to"] == "own_queue":
        # Messages that were never dead-lettered have no source queue.
        entered = entered | {"to": "queue"}
    targets = get_replay_target_choices(rights)
    form.set_target_broker_choices(broker, targets.brokers)
    begins = request.method == "GET" and queue is not None and _should_auto_start_dry_run(entered, queue)
    may_peek = rights.has_permission(Permission.PEEK, broker.pk, entered["vhost"])
    titles = [
        may_peek and find_group_title(broker.pk, entered["vhost"], entered["queue"], key) for key in entered["groups"]
    ]
    context = {
        "broker": broker,
        "begins": begins,
        "reading_url": _build_dry_run_progress_url(broker, form, queue) if begins and queue else "",
        "dead": dead,
        "verb": {"nowhere": "Delete", "inbox": "Archive"}.get(entered["to"], "Replay" if dead else "Move"),
        "away": entered["to"] in {"inbox", "nowhere"},
        "may_purge": rights.has_permission(Permission.PURGE, broker.pk, entered["vhost"]),
        "entered": entered,
        "groups": [title or "Selected failure group" for title in titles],
        "steps": build_progress_steps_for_form(dry_run, entered["to"]),
        "form": form,
        "places": targets,
        "queues": list_target_queue_names(broker.pk, entered["vhost"], entered["queue"]),
        "found": dry_run,
        "plan": _build_start_button(dry_run, spec, dead=dead) if dry_run and spec else None,
        "signed": signed,
        **more,
    }
    wrong = form.errors or more.get("problem")
    status = HTTPStatus.UNPROCESSABLE_ENTITY if wrong else HTTPStatus.OK
    return render(request, "messages/replays/new.html", context, status=status)


def _should_auto_start_dry_run(entered: dict[str, Any], queue: VisibleQueue) -> bool:
    """Return whether to start a dry run as soon as the page loads.

    This happens only if the replay has a target and the queue can be read without side effects.
    """
    named = entered["to"] != "exchange" and (entered["to"] != "queue" or bool(entered["to_queue"]))
    return named and (bool(entered["inbox"]) or queue.detail.type == "classic")


def _build_dry_run_progress_url(broker: Broker, form: ReplayForm, queue: VisibleQueue) -> str:
    """Return the URL that reports the dry run's progress."""
    entered = form.initial
    of: dict[str, str | int] = {"vhost": entered["vhost"], "name": entered["queue"]}
    total = queue.get_metric("total")
    if (form.has_content_filters or entered["groups"] or entered["digests"]) and not math.isnan(total):
        of["of"] = int(total)
    return f"{reverse('pages:reading', args=[broker.pk])}?{urlencode(of)}"


def _build_start_button(dry_run: DryRunSummary, spec: ReplayRequest, *, dead: bool) -> StartButton:
    ticked = None if spec.select.selects_all else len(spec.select.digests)
    return dry_run.build_start_button(dead=dead, first=spec.first, canary=spec.canary, ticked=ticked, away=spec.away)


urlpatterns: list[URLPattern] = [
    path("replays", replay_list_page, name="replays"),
    path("brokers/<id:broker_id>/replays", replay_list_page, name="broker_replays"),
    path("replays/<id:replay_id>", replay_detail, name="replay"),
    path("replays/<id:replay_id>/steer", pause_resume_or_cancel_replay, name="replay_steer"),
    path("brokers/<id:broker_id>/replay", new_replay, name="new_replay"),
]
