"""The list of replays, a replay's page, and the form that dry-runs and starts a replay."""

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
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.jobs.services import JobError
from brokers.messages.groups.titles import title_of
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost, require_power
from dashboard.accounts.rights import Power, Rights, rights_for
from dashboard.acting import replays as acting
from dashboard.acting.replay_confirmation import preview_replay
from dashboard.acting.replay_request import ReplayRequest, UnusableNameError
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.replay import ReplayForm, rate_of, values_of
from dashboard.ids import id_of
from dashboard.pages.confirmation import confirmation_page, consent_of, prompt_for
from dashboard.queries.queue_page.visible_queue import VisibleQueue, find_queue
from dashboard.queries.queues.addresses import queue_url
from dashboard.queries.replays.dry_run import DryRunSummary, StartButton, summarize
from dashboard.queries.replays.ledger import place_of
from dashboard.queries.replays.page import first_steps, replay_page
from dashboard.queries.replays.params import Show, page_of, show_of
from dashboard.queries.replays.replay_list import replay_list
from dashboard.queries.replays.replay_targets import places, queue_names
from dashboard.queries.replays.visible_replays import visible_replay

_SALT = "dry run summary"
_SHOWS = ((Show.ALL, "All"), (Show.LIVE, "In progress"), (Show.FAILED, "Failed"))


@never_cache
@require_safe
def replays(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the replays whose source is in the scope."""
    rights, params = rights_for(request), request.GET
    broker = None if broker_id is None else broker_or_404(rights, broker_id)
    page = replay_list(
        rights,
        timezone.get_current_timezone(),
        show_of(params.get("show")),
        page_of(params.get("page")),
        broker_id=broker_id,
        vhost=params.get("vhost", ""),
    )
    return render(request, "replays/list.html", {"broker": broker, "list": page, "live": page.cells, "shows": _SHOWS})


@never_cache
@require_safe
def replay(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Show a replay; `letters=open` lists those that were not confirmed."""
    page = replay_page(
        rights_for(request),
        replay_id,
        timezone.get_current_timezone(),
        leases.now_ms(),
        open_only=request.GET.get("letters") == "open",
        number=page_of(request.GET.get("page")),
    )
    if page is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    return render(request, "replays/replay.html", {"page": page, "live": page.cells})


@require_POST
def steer(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Pause, resume or cancel, as `do` says; resuming takes the rate along that stands beside the button."""
    replay = visible_replay(rights_for(request), replay_id)
    verb = next((verb for verb in acting.VERBS if verb == request.POST.get("do")), None)
    if replay is None or verb is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    actor = by_request(request)
    try:
        if verb == "resume" and "rate" in request.POST:
            rate = rate_of(request.POST["rate"])
            if rate != replay.spec.rate:
                acting.set_rate(actor, replay.job, rate)
        job = acting.steer(actor, replay.job, verb)
    except (ActRefusedError, JobError) as error:
        messages.warning(request, str(error))
    else:
        if job.asked:
            messages.info(request, "Stopping after the messages in flight.")
    return redirect("pages:replay", replay_id)


@require_POST
def settle(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Decide on messages in doubt: `do=again` sends them once more, `do=arrived` deletes them from their queue.

    Those that are selected (`line`), or with `all` every one. Deleting needs a confirmation.
    """
    replay = visible_replay(rights_for(request), replay_id)
    if replay is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    again = request.POST.get("do") == "again"
    try:
        lines = None if "all" in request.POST else [place_of(line) for line in request.POST.getlist("line")]
    except ValueError as error:
        raise Http404("This ledger entry does not exist.") from error
    if lines is not None and not lines:
        messages.warning(request, "Select at least one message.")
        return redirect("pages:replay", replay_id)
    actor, consent, back = by_request(request), consent_of(request), reverse("pages:replay", args=[replay_id])
    try:
        if not again and not consent.token:
            return confirmation_page(request, acting.preview_settle(actor, replay.job, lines), back)
        return redirect("pages:replay", acting.settle(actor, replay.job, lines, again=again, consent=consent).pk)
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back)
    except (ActRefusedError, JobError) as error:
        messages.warning(request, str(error))
    return redirect(back)


@never_cache
@require_http_methods(["GET", "POST"])
def new_replay(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Choose messages and target, try it out (`do=try`), and start it (`do=start`).

    A start covers what the last dry run showed, and no more. Changed fields get a new dry run first.
    """
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    entered = values_of(request.POST if request.method == "POST" else request.GET)
    check_vhost(rights, broker, entered["vhost"])
    require_power(rights, Power.REPLAY, broker, entered["vhost"])
    if "ticked" in request.GET and not entered["digests"] and not entered["groups"]:
        messages.warning(
            request, "Nothing was selected. Peek at the queue again, then select messages or failure groups."
        )
        return redirect(queue_url(broker.pk, entered["vhost"], entered["queue"]))
    entered, do = _other_target(request, entered)
    if do not in {"try", "start"}:
        return _form(request, broker, ReplayForm(initial=entered))
    form, target = ReplayForm(entered, initial=entered), _target(rights, entered)
    if not form.is_valid():
        return _form(request, broker, form)
    spec = form.as_request(target)
    actor, reason = by_request(request), ""
    try:
        if do == "start":
            try:
                job = acting.replay(actor, broker, spec, _previous_dry_run(request), consent_of(request))
                return redirect("pages:replay", job.pk)
            except ConfirmationRequiredError as error:
                reason = error.reason or "Review this dry run first."
        report = acting.try_out(actor, broker, spec)
    except UnusableNameError as error:
        form.add_problems({error.field: str(error)})
        return _form(request, broker, form)
    except (ActRefusedError, JobError) as error:
        return _form(request, broker, form, problem=str(error))
    dry_run = summarize(report, leases.now_ms(), first=spec.first if spec.select.all else None)
    prompt = replace(prompt_for(request, preview_replay(broker, spec, report)), reason=reason)
    return _form(request, broker, form, spec=spec, dry_run=dry_run, prompt=prompt)


def _other_target(request: HttpRequest, entered: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Return what is to be done, and the fields for it: the dry run proposes other targets."""
    if "gone" in request.POST:
        # What failed in a queue that is no longer there goes to another one, which the user names now.
        return entered | {"to": "queue", "to_queue": "", "source_queue": request.POST["gone"]}, ""
    do = request.POST.get("do", "")
    if do == "own_queue":
        # Other queues would get messages twice: try it again without them.
        return entered | {"to": "own_queue"}, "try"
    return entered, do


def _target(rights: Rights, entered: dict[str, Any]) -> Broker | None:
    """Return the broker that messages go to, None if it is their own."""
    if not entered["to_broker"].strip():
        return None
    return broker_or_404(rights, id_of(entered["to_broker"].strip()))


def _previous_dry_run(request: HttpRequest) -> DryRunSummary | None:
    """Return the dry run that the page showed, which the replay's page shows again."""
    try:
        return msgspec.convert(signing.loads(request.POST.get("tried", ""), salt=_SALT), DryRunSummary)
    except signing.BadSignature:
        return None


def _form(
    request: HttpRequest,
    broker: Broker,
    form: ReplayForm,
    *,
    spec: ReplayRequest | None = None,
    dry_run: DryRunSummary | None = None,
    **more: Any,
) -> HttpResponse:
    signed = signing.dumps(msgspec.to_builtins(dry_run), salt=_SALT, compress=True) if dry_run else ""
    rights, entered = rights_for(request), dict(form.initial)
    queue = find_queue(rights, broker.pk, entered["vhost"], entered["queue"], leases.now_ms())
    dead = queue is None or queue.detail.holds_letters
    if not dead and dry_run is None and entered["to"] == "own_queue":
        # Messages that never failed have no such queue.
        entered = entered | {"to": "queue"}
    targets = places(rights)
    form.set_targets(broker, targets.brokers)
    begins = request.method == "GET" and queue is not None and _reads_at_once(entered, queue)
    context = {
        "broker": broker,
        "begins": begins,
        "reading_url": _reading_url(broker, form, queue) if begins and queue else "",
        "dead": dead,
        "verb": {"nowhere": "Delete", "inbox": "Archive"}.get(entered["to"], "Replay" if dead else "Move"),
        "away": entered["to"] in {"inbox", "nowhere"},
        "may_purge": rights.can(Power.PURGE, broker.pk, entered["vhost"]),
        "entered": entered,
        "groups": [title_of(key) or "Selected failure group" for key in entered["groups"]],
        "steps": first_steps(dry_run, entered["to"]),
        "form": form,
        "places": targets,
        "queues": queue_names(broker.pk, entered["vhost"], entered["queue"]),
        "found": dry_run,
        "plan": _plan(dry_run, spec, dead=dead) if dry_run and spec else None,
        "signed": signed,
        **more,
    }
    wrong = form.errors or more.get("problem")
    status = HTTPStatus.UNPROCESSABLE_ENTITY if wrong else HTTPStatus.OK
    return render(request, "replays/new.html", context, status=status)


def _reads_at_once(entered: dict[str, Any], queue: VisibleQueue) -> bool:
    """Return whether the form begins with a dry run: where it has a target, and reading changes nothing."""
    named = entered["to"] != "exchange" and (entered["to"] != "queue" or bool(entered["to_queue"]))
    return named and (bool(entered["inbox"]) or queue.detail.type == "classic")


def _reading_url(broker: Broker, form: ReplayForm, queue: VisibleQueue) -> str:
    """Return the URL that tells how far the dry run is."""
    entered = form.initial
    of: dict[str, str | int] = {"vhost": entered["vhost"], "name": entered["queue"]}
    total = queue.figure("total")
    if (form.narrows or entered["groups"] or entered["digests"]) and not math.isnan(total):
        of["of"] = int(total)
    return f"{reverse('pages:reading', args=[broker.pk])}?{urlencode(of)}"


def _plan(dry_run: DryRunSummary, spec: ReplayRequest, *, dead: bool) -> StartButton:
    ticked = None if spec.select.all else len(spec.select.digests)
    return dry_run.plan(dead=dead, first=spec.first, canary=spec.canary, ticked=ticked, away=spec.away)


urlpatterns: list[URLPattern] = [
    path("replays", replays, name="replays"),
    path("brokers/<id:broker_id>/replays", replays, name="broker_replays"),
    path("replays/<id:replay_id>", replay, name="replay"),
    path("replays/<id:replay_id>/steer", steer, name="replay_steer"),
    path("replays/<id:replay_id>/settle", settle, name="replay_settle"),
    path("brokers/<id:broker_id>/replay", new_replay, name="new_replay"),
]
