"""The archive: messages that Warren removed from their queues and stores."""

from __future__ import annotations

import datetime as dt
from dataclasses import replace
from http import HTTPStatus
from urllib.parse import urlencode

from django.contrib import messages
from django.db.models import Count, Max, Q
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers import leases
from brokers.messages.groups import titles
from brokers.messages.inbox_storage import RESTORED
from brokers.messages.models import InboxLetter, Place
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost, power_refusal, require_power
from dashboard.accounts.rights import Power, rights_for
from dashboard.acting import archive
from dashboard.acting import messages as acting
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.confirmations.preview import describe_messages
from dashboard.ids import number_of
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.responses import download
from dashboard.queries.letters.groups_and_letters import found_in_inbox, letter_of
from dashboard.queries.letters.inbox import inbox_queues, inbox_url
from dashboard.queries.letters.letter import letter_json
from dashboard.queries.queue_page.visible_queue import find_queue


@never_cache
@require_http_methods(["GET", "POST"])
def inbox_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the queues in the scope that have archived messages, or with `name` show one queue's messages."""
    rights = rights_for(request)
    broker = None if broker_id is None else broker_or_404(rights, broker_id)
    if broker is not None and "name" in request.GET:
        return _letters(request, broker, request.GET.get("vhost", ""), request.GET["name"])
    queues = inbox_queues(rights, broker_id, request.GET.get("vhost", "").replace("\x00", ""))
    total = sum(queue.count for queue in queues)
    return render(request, "letters/inbox.html", {"broker": broker, "queues": queues, "total": total})


@require_safe
def inbox_letter(request: HttpRequest, letter_id: int) -> HttpResponse:
    """Download an archived message as a line of JSON."""
    rights = rights_for(request)
    row = get_object_or_404(InboxLetter.objects.select_related("broker"), pk=letter_id, place=Place.HERE)
    require_power(rights, Power.LOOK, row.broker, row.vhost)
    return download(letter_json(letter_of(row)), "application/json", f"message-{row.pk}.json")


def _letters(request: HttpRequest, broker: Broker, vhost: str, name: str) -> HttpResponse:
    rights = rights_for(request)
    check_vhost(rights, broker, vhost)
    require_power(rights, Power.LOOK, broker, vhost)
    text = request.GET.get("text", "").replace("\x00", "")
    queue = find_queue(rights, broker.pk, vhost, name, leases.now_ms())
    dead = queue is None or queue.detail.holds_letters
    problem = ""
    group = request.GET.get("group", "")
    selection = archive.ArchiveSelection(vhost, name, text, group)
    if request.method == "POST":
        # Messages that were archived after the page was shown stay.
        listed = replace(selection, last_id=number_of(request.POST.get("last")) or 0)
        try:
            if request.POST.get("do") == "back":
                return _put_back(request, broker, listed)
            return _delete(request, broker, listed)
        except ActRefusedError as error:
            problem = str(error)
    rows = selection.rows(broker)
    totals = rows.aggregate(count=Count("pk"), last=Max("pk"), restored=Count("pk", filter=Q(note__contains=RESTORED)))
    count = totals["count"]
    new_replay = reverse("pages:new_replay", args=[broker.pk])
    chosen = {"vhost": vhost, "queue": name}
    if not dead:
        chosen["to"] = "queue"
    if text:
        chosen["text"] = text
    if group:
        chosen["group"] = group
    may_replay = rights.can(Power.REPLAY, broker.pk, vhost)
    context = {
        "broker": broker,
        "queue": {"vhost": vhost, "name": name},
        "dead": dead,
        "text": text,
        "count": count,
        "last": totals["last"],
        "restored": totals["restored"],
        "found": found_in_inbox(rows, dt.datetime.now(dt.UTC), text) if count else None,
        "group": group,
        "group_title": titles.title_of(group) or "Selected failure group" if group else "",
        "problem": problem,
        "page_url": inbox_url(broker.pk, vhost, name),
        "new_replay_url": new_replay,
        "replay_url": f"{new_replay}?{urlencode(chosen)}",
        "may_replay": may_replay,
        "replay_off": "" if may_replay else power_refusal(rights, Power.REPLAY, broker, vhost),
        "may_purge": rights.can(Power.PURGE, broker.pk, vhost),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "letters/inbox_queue.html", context, status=status)


def _put_back(request: HttpRequest, broker: Broker, listed: archive.ArchiveSelection) -> HttpResponse:
    """Publish the listed messages to their queue. Raises RefusedError and ActRefusedError."""
    rows = listed.rows(broker)
    # Messages that were being sent may have come back since.
    if not listed.last_id or rows.count() > (number_of(request.POST.get("shown")) or 0):
        raise ActRefusedError(
            "The archive has changed since you opened this page. Review the messages, then try again."
        )
    count = acting.put_back(by_request(request), broker, listed.vhost, listed.queue, rows)
    messages.success(request, f"Put {describe_messages(count)} back in {listed.queue}.")
    return redirect(_archive_url(broker, listed.vhost))


def _delete(request: HttpRequest, broker: Broker, listed: archive.ArchiveSelection) -> HttpResponse:
    """Ask for a confirmation, then delete the listed messages. Raises RefusedError."""
    actor, consent = by_request(request), consent_of(request)
    if not consent.token:
        return confirmation_page(request, archive.preview_delete(actor, broker, listed), request.get_full_path())
    try:
        count = archive.delete(actor, broker, listed, consent)
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, request.get_full_path())
    messages.success(request, f"Deleted {describe_messages(count)} from the archive.")
    return redirect(_archive_url(broker, listed.vhost))


def _archive_url(broker: Broker, vhost: str) -> str:
    return reverse("pages:broker_inbox", args=[broker.pk], query={"vhost": vhost})


urlpatterns: list[URLPattern] = [
    path("archive", inbox_page, name="inbox"),
    path("archive/messages/<id:letter_id>", inbox_letter, name="inbox_letter"),
    path("brokers/<id:broker_id>/archive", inbox_page, name="broker_inbox"),
]
