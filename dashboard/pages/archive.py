"""The archive pages, which show messages that Warren removed from their queues and stored."""

from __future__ import annotations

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

from brokers import clock
from brokers.messages.archive_storage import RESTORED
from brokers.messages.content import load_content_reader
from brokers.messages.groups import titles
from brokers.messages.models import InboxLetter, Place
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import (
    describe_missing_permission,
    get_broker_or_404,
    require_permission,
    require_vhost_access,
)
from dashboard.accounts.rights import Power, get_request_rights
from dashboard.actions import archive
from dashboard.actions import messages as acting
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.confirmations.preview import format_message_count
from dashboard.ids import parse_whole_number
from dashboard.pages.confirmation import parse_posted_confirmation, render_confirmation_page
from dashboard.pages.responses import build_download_response
from dashboard.queries.messages.archive import get_archive_url, list_queues_with_archived_messages
from dashboard.queries.messages.message_view import encode_message_as_json
from dashboard.queries.messages.messages_page import build_archive_page, convert_archive_row_to_raw_message
from dashboard.queries.queue_page.visible_queue import find_queue


@never_cache
@require_http_methods(["GET", "POST"])
def archive_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the queues that have archived messages, or one queue's archived messages if the URL names a queue."""
    rights = get_request_rights(request)
    broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
    if broker is not None and "name" in request.GET:
        return _show_archived_messages(request, broker, request.GET.get("vhost", ""), request.GET["name"])
    queues = list_queues_with_archived_messages(rights, broker_id, request.GET.get("vhost", "").replace("\x00", ""))
    total = sum(queue.count for queue in queues)
    return render(request, "letters/inbox.html", {"broker": broker, "queues": queues, "total": total})


@require_safe
def download_archived_message(request: HttpRequest, letter_id: int) -> HttpResponse:
    """Download an archived message as a line of JSON."""
    rights = get_request_rights(request)
    row = get_object_or_404(InboxLetter.objects.select_related("broker"), pk=letter_id, place=Place.HERE)
    require_permission(rights, Power.LOOK, row.broker, row.vhost)
    exported = load_content_reader(row.queue).read(convert_archive_row_to_raw_message(row)).export()
    return build_download_response(encode_message_as_json(exported), "application/json", f"message-{row.pk}.json")


def _show_archived_messages(request: HttpRequest, broker: Broker, vhost: str, name: str) -> HttpResponse:
    rights = get_request_rights(request)
    require_vhost_access(rights, broker, vhost)
    require_permission(rights, Power.LOOK, broker, vhost)
    text = request.GET.get("text", "").replace("\x00", "")
    queue = find_queue(rights, broker.pk, vhost, name, clock.now_ms())
    dead = queue is None or queue.detail.is_dead_letter_queue
    problem = ""
    group = request.GET.get("group", "")
    selection = archive.ArchiveSelection(vhost, name, text, group)
    if request.method == "POST":
        # Messages that were archived after the page was rendered are not affected.
        listed = replace(selection, last_id=parse_whole_number(request.POST.get("last")) or 0)
        try:
            if request.POST.get("do") == "back":
                return _return_messages_to_queue(request, broker, listed)
            return _delete_archived_messages(request, broker, listed)
        except ActionRefusedError as error:
            problem = str(error)
    rows = selection.find_messages(broker)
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
    may_replay = rights.has_permission(Power.REPLAY, broker.pk, vhost)
    context = {
        "broker": broker,
        "queue": {"vhost": vhost, "name": name},
        "dead": dead,
        "text": text,
        "count": count,
        "last": totals["last"],
        "restored": totals["restored"],
        "found": build_archive_page(rows, clock.now(), text) if count else None,
        "group": group,
        "group_title": titles.find_group_title(broker.pk, vhost, name, group) or "Selected failure group"
        if group
        else "",
        "problem": problem,
        "page_url": get_archive_url(broker.pk, vhost, name),
        "new_replay_url": new_replay,
        "replay_url": f"{new_replay}?{urlencode(chosen)}",
        "may_replay": may_replay,
        "replay_off": "" if may_replay else describe_missing_permission(rights, Power.REPLAY, broker, vhost),
        "may_purge": rights.has_permission(Power.PURGE, broker.pk, vhost),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "letters/inbox_queue.html", context, status=status)


def _return_messages_to_queue(request: HttpRequest, broker: Broker, listed: archive.ArchiveSelection) -> HttpResponse:
    """Publish the listed messages back to their queue. Raises RefusedError or ActionRefusedError."""
    rows = listed.find_messages(broker)
    # Messages that were being replayed may have returned to the archive since the page was rendered.
    if not listed.last_id or rows.count() > (parse_whole_number(request.POST.get("shown")) or 0):
        raise ActionRefusedError(
            "The archive has changed since you opened this page. Review the messages, then try again."
        )
    count = acting.restore_archived_messages(get_request_actor(request), broker, listed.vhost, listed.queue, rows)
    messages.success(request, f"Put {format_message_count(count)} back in {listed.queue}.")
    return redirect(_build_archive_url(broker, listed.vhost))


def _delete_archived_messages(request: HttpRequest, broker: Broker, listed: archive.ArchiveSelection) -> HttpResponse:
    """Ask for a confirmation, then delete the listed messages. Raises RefusedError."""
    actor, consent = get_request_actor(request), parse_posted_confirmation(request)
    if not consent.token:
        return render_confirmation_page(
            request, archive.preview_archived_message_deletion(actor, broker, listed), request.get_full_path()
        )
    try:
        count = archive.delete_archived_messages(actor, broker, listed, consent)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, request.get_full_path())
    messages.success(request, f"Deleted {format_message_count(count)} from the archive.")
    return redirect(_build_archive_url(broker, listed.vhost))


def _build_archive_url(broker: Broker, vhost: str) -> str:
    return reverse("pages:broker_inbox", args=[broker.pk], query={"vhost": vhost})


urlpatterns: list[URLPattern] = [
    path("archive", archive_page, name="inbox"),
    path("archive/messages/<id:letter_id>", download_archived_message, name="inbox_letter"),
    path("brokers/<id:broker_id>/archive", archive_page, name="broker_inbox"),
]
