"""Peeking at a queue: its Messages tab, and a dead-letter queue's page. Messages are read only on request."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from urllib.parse import urlencode

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.jobs.services import JobError
from brokers.leases import now_ms
from brokers.messages import inbox
from brokers.messages.groups.readings import note_reading
from brokers.messages.models import FailureGroup
from brokers.messages.queue_lock import left_on_broker, letters_read
from brokers.messages.scan import Scan, WantedLetters, grouped
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, power_refusal, require_power
from dashboard.accounts.rights import Power, Rights, rights_for
from dashboard.acting import messages as acting
from dashboard.acting.replay_request import ReplayRequest
from dashboard.acting.replays import replay
from dashboard.confirmations.preview import describe_messages
from dashboard.pages.publish import edit_letter
from dashboard.pages.queue_header import queue_header
from dashboard.pages.responses import download, go_to
from dashboard.queries.letters.groups_and_letters import SHOWN, LettersPage, found_by_look, found_in_inbox
from dashboard.queries.letters.letter import letter_json
from dashboard.queries.letters.page import MOST, USUAL, LookCallout, count_of, look_callout, start_of, wanted_of
from dashboard.queries.queue_page.visible_queue import VisibleQueue, find_queue
from dashboard.queries.queues.addresses import queue_url

# A user waits for the page no longer; what is not taken by then stays in the queue.
_TAKE_AT_MOST_S = 45.0
# More messages are taken by a job.
_TAKE_AT_ONCE = 2_000


@never_cache
@require_http_methods(["GET", "POST"])
def letters_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Explain how a queue can be read. On POST, `do` is `look`, `peek_if_safe` or `take` (archive).

    Peeked messages are only rendered, never stored.
    """
    rights = rights_for(request)
    queue, broker = _queue(rights, broker_id, request)
    params = request.POST if request.method == "POST" else request.GET
    do = request.POST.get("do")
    count = wanted_of(params.get("count", ""), _default_count(queue, one_click=do == "peek_if_safe"))
    text = params.get("text", "").replace("\x00", "")
    missing = _missing(rights, Power.LOOK, broker, queue.vhost)
    callout = partial(
        look_callout, broker, queue.vhost, queue.name, count, missing, sees_all_vhosts=queue.facts.sees_all_vhosts
    )
    letters, problem = None, ""
    try:
        if do == "look" or (do == "peek_if_safe" and callout().is_safe):
            which = WantedLetters(text, skip=count_of(params.get("skip", "")), keep=SHOWN)
            read = _read(by_request(request), broker, queue, count, params.get("from", ""), which)
            letters = found_by_look(read, dt.datetime.now(dt.UTC), which, _groups_before(broker, queue, read, which))
        elif do == "take":
            return _archive(request, broker, queue, count, text)
    except (ActRefusedError, JobError) as error:
        problem = str(error)
    if letters is None and not missing:
        letters = _in_inbox(broker, queue)
    return _page(request, broker, queue, callout(), letters, problem)


@never_cache
@require_safe
def reading(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Say how many messages of a queue were read by now, of as many as `of` tells; 204 while nobody reads it."""
    rights = rights_for(request)
    queue, broker = _queue(rights, broker_id, request)
    require_power(rights, Power.LOOK, broker, queue.vhost)
    count, total = letters_read(broker, queue.vhost, queue.name), count_of(request.GET.get("of", ""))
    if count is None:
        return HttpResponse(status=HTTPStatus.NO_CONTENT)
    if count < total:
        progress = f"{count:,} of {total:,} read"
    else:
        progress = f"{count:,} read. Requeuing…" if total else f"{count:,} read"
    return HttpResponse(progress, content_type="text/plain; charset=utf-8")


@require_POST
def whole_letter(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Read a message again and send all of it; `letter` is its number and its digest. With `do=edit`, as a form."""
    queue, broker = _queue(rights_for(request), broker_id, request)
    number, _, digest = request.POST.get("letter", "").partition("-")
    count = wanted_of(number)
    try:
        which = WantedLetters(digest=digest, keep=1)
        read = _read(by_request(request), broker, queue, count, request.POST.get("from", ""), which)
    except ActRefusedError as error:
        messages.warning(request, str(error))
        return redirect(_page_url(request, broker, queue))
    if not read.letters:
        messages.warning(request, "This message is no longer in the queue. Peek again.")
        return redirect(_page_url(request, broker, queue))
    if request.GET.get("do") == "edit":
        return edit_letter(request, broker, queue.vhost, read.letters[0].letter, queue.name)
    return download(letter_json(read.letters[0].letter), "application/json", f"message-{count}.json")


def _default_count(queue: VisibleQueue, *, one_click: bool) -> int:
    if one_click and not queue.detail.holds_letters:
        # The user chose no count, so keep no more than one page from the queue's consumers.
        return SHOWN
    # Peeking at a classic queue is harmless at any depth.
    return MOST if queue.detail.type == "classic" else USUAL


def _archive(request: HttpRequest, broker: Broker, queue: VisibleQueue, count: int, text: str) -> HttpResponse:
    """Archive the first messages of a queue; start a job if there are many. Raises ActRefusedError and JobError."""
    if text:
        raise ActRefusedError("Archiving takes the first messages, whatever they contain. Clear the text filter first.")
    actor = by_request(request)
    if count > _TAKE_AT_ONCE and actor.rights.can(Power.REPLAY, broker.pk, queue.vhost):
        acting.refuse_while_replayed(broker, queue.vhost, queue.name)
        archive = ReplayRequest(queue.vhost, queue.name, away="inbox", first=count)
        return go_to(request, reverse("pages:replay", args=[replay(actor, broker, archive).pk]))
    taken = acting.take(actor, broker, queue.vhost, queue.name, count, at_most_s=_TAKE_AT_MOST_S)
    messages.success(request, f"Archived {describe_messages(len(taken.ids))}. {taken.fewer}".strip())
    return go_to(request, _page_url(request, broker, queue))


def _read(actor: Actor, broker: Broker, queue: VisibleQueue, count: int, begin: str, which: WantedLetters) -> Scan:
    """Peek at messages; `begin` says where in a stream. Raises RefusedError and ActRefusedError."""
    if queue.detail.type != "stream":
        return acting.scan(actor, broker, queue.vhost, queue.name, count, which)
    try:
        offset = start_of(begin, timezone.get_current_timezone())
    except ValueError as error:
        sentence = "Enter an offset (1200), a time (2026-11-23 03:04), first or last."
        raise ActRefusedError(sentence) from error
    return grouped(acting.look(actor, broker, queue.vhost, queue.name, count, offset), which)


def _groups_before(
    broker: Broker, queue: VisibleQueue, read: Scan, which: WantedLetters
) -> Mapping[str, FailureGroup] | None:
    """Return what was known of the queue's groups before all of its messages were read; None after any other look."""
    ready = read.looked.facts.ready
    if not queue.detail.holds_letters or which.text or which.skip or ready is None or read.looked.count < ready:
        return None
    return note_reading(broker, queue.vhost, queue.name, read.groups, now_ms())


def _page(
    request: HttpRequest,
    broker: Broker,
    queue: VisibleQueue,
    plan: LookCallout,
    letters: LettersPage | None,
    problem: str,
) -> HttpResponse:
    replay_off = _missing(rights_for(request), Power.REPLAY, broker, queue.vhost)
    new_replay = reverse("pages:new_replay", args=[broker.pk])
    chosen = {"vhost": queue.vhost, "queue": queue.name}
    if not queue.detail.holds_letters:
        # Where an ordinary message came from is no place to send it again.
        chosen["to"] = "queue"
    if letters is not None and letters.text:
        chosen["text"] = letters.text
    read = letters_read(broker, queue.vhost, queue.name)
    context = {
        "broker": broker,
        "queue": queue,
        "plan": plan,
        "read": read,
        "depth": _depth(queue, plan, read),
        "found": letters,
        "begin": (request.POST or request.GET).get("from", ""),
        "text": (request.POST or request.GET).get("text", ""),
        # What was refused since the broker can't be asked is said by the plan.
        "problem": "" if plan.unasked and plan.title in problem else problem,
        "left": left_on_broker(broker, queue.vhost, queue.name),
        "dead": queue.detail.holds_letters,
        "page_url": _page_url(request, broker, queue),
        "group_url": _address("pages:failure_group", broker, queue),
        "reading_url": _address("pages:reading", broker, queue),
        "begins": _reads_at_once(request, queue, plan),
        "whole_url": _address("pages:whole_letter", broker, queue),
        "queue_url": queue_url(broker.pk, queue.vhost, queue.name),
        "new_replay_url": new_replay,
        "replay_url": f"{new_replay}?{urlencode(chosen)}",
        "may_purge": rights_for(request).can(Power.PURGE, broker.pk, queue.vhost),
        "may_replay": not replay_off and queue.detail.type != "stream" and not queue.detail.exclusive,
        "replay_off": replay_off,
    }
    if _is_queue_tab(request, queue):
        context.update(queue_header(request, queue, "messages"))
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "letters/queue.html", context, status=status)


def _queue(rights: Rights, broker_id: int, request: HttpRequest) -> tuple[VisibleQueue, Broker]:
    queue = find_queue(rights, broker_id, request.GET.get("vhost", ""), request.GET.get("name", ""), leases.now_ms())
    if queue is None:
        raise Http404("This queue does not exist, or you don't have access to it.")
    return queue, broker_or_404(rights, broker_id)


def _in_inbox(broker: Broker, queue: VisibleQueue) -> LettersPage | None:
    rows = inbox.letters_of(broker, queue.vhost, queue.name)
    return found_in_inbox(rows, dt.datetime.now(dt.UTC)) if rows.exists() else None


def _reads_at_once(request: HttpRequest, queue: VisibleQueue, plan: LookCallout) -> bool:
    """Return whether the page begins to read: a link asks for it by `look`, and reading changes nothing.

    Anybody can write a link.
    """
    return request.method == "GET" and "look" in request.GET and queue.detail.type == "classic" and plan.can_look


def _depth(queue: VisibleQueue, plan: LookCallout, read: int | None) -> str:
    """Return the queue's depth as it is now, or else as it was last polled.

    While messages are `read`, none of these is ready.
    """
    if plan.ready is not None and read is None:
        return describe_messages(plan.ready)
    total = queue.figure("total")
    return "depth unknown" if math.isnan(total) else f"{describe_messages(int(total))} at the last poll"


def _missing(rights: Rights, power: Power, broker: Broker, vhost: str) -> str:
    """Say what the user lacks; empty if they have the power."""
    return "" if rights.can(power, broker.pk, vhost) else power_refusal(rights, power, broker, vhost)


def _is_queue_tab(request: HttpRequest, queue: VisibleQueue) -> bool:
    """Return whether this is the queue's Messages tab. Dead-letter queues also have the page under Dead letters."""
    return not queue.detail.holds_letters or request.path == reverse("pages:messages", args=[queue.facts.id])


def _page_url(request: HttpRequest, broker: Broker, queue: VisibleQueue) -> str:
    return _address("pages:messages" if _is_queue_tab(request, queue) else "pages:letters", broker, queue)


def _address(name: str, broker: Broker, queue: VisibleQueue) -> str:
    return f"{reverse(name, args=[broker.pk])}?{urlencode({'vhost': queue.vhost, 'name': queue.name})}"


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/queue", letters_page, name="letters"),
    path("brokers/<id:broker_id>/queue/messages", letters_page, name="messages"),
    path("brokers/<id:broker_id>/queue/reading", reading, name="reading"),
    path("brokers/<id:broker_id>/dead-letters/letter", whole_letter, name="whole_letter"),
]
