"""The messages of an Archive row that has safety copies, and the dialogs that move or delete them."""

from collections.abc import Iterator
from itertools import zip_longest

from django.contrib import messages
from django.core.paginator import Paginator
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.contents import read_content
from brokers.messages.store.safety_copies import get_queue_copies
from brokers.messages.store.storage import iter_loaded_messages
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission
from dashboard.core.ids import parse_id
from dashboard.messages.actions import archive
from dashboard.messages.queries.message_view import MessageEvent, MessageView, build_message_view
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.selected import read_param
from dashboard.messages.views.archive import confirm_and_delete
from dashboard.messages.views.selection_actions import render_action_error

_PAGE_SIZE = 50


@require_safe
def safety_copies_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    vhost = read_param(request.GET, "vhost")
    queue = read_param(request.GET, "name")
    require_permission(actor.rights, Permission.PEEK, broker, vhost, queue)
    rows = _filter_by_replay(request, archive.open_safety_copies(actor, broker, vhost, queue))
    ids = list(rows.values_list("pk", flat=True))
    page = Paginator(ids, _PAGE_SIZE).get_page(request.GET.get("page"))
    views = list(_iter_copy_views(rows.filter(pk__in=list(page)), page.start_index(), load_content_reader(queue)))
    context = {
        "broker": broker,
        "queue": {"vhost": vhost, "name": queue},
        "replay_id": parse_id(request.GET.get("replay", "")),
        "page": page,
        "found": {"read": len(ids)},
        "last_id": max(ids, default=0),
        "shown": list(zip_longest(views, [view.number for view in views[1:]])),
        "may_move": actor.rights.has_permission(Permission.REPLAY, broker.pk, vhost, queue),
        "may_delete": actor.rights.has_permission(Permission.PURGE, broker.pk, vhost, queue),
    }
    return render(request, "messages/safety_copies/page.html", context)


@require_http_methods(["GET", "POST"])
def act_on_safety_copies(request: HttpRequest, broker_id: int, permission: Permission) -> HttpResponse:
    """Move or delete the copies that the page showed. `last` is the highest of their IDs."""
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    vhost = read_param(request.GET, "vhost")
    queue = read_param(request.GET, "name")
    require_permission(actor.rights, permission, broker, vhost, queue)
    rows = _filter_by_replay(request, get_queue_copies(broker, vhost, queue))
    ids = tuple(rows.filter(pk__lte=parse_id(request.GET.get("last", ""))).values_list("pk", flat=True))
    selection = archive.ArchiveSelection(vhost, queue, ids, is_copies=True)
    back_url = reverse("pages:broker_archive", args=[broker.pk])
    is_delete = permission is Permission.PURGE
    if not ids:
        verb = "Delete" if is_delete else "Allow replay"
        return render_action_error(request, verb, "These messages were already allowed or deleted.", back_url)
    if is_delete:
        return confirm_and_delete(request, broker, selection, back_url)
    if request.method == "POST":
        messages.success(request, archive.describe_moved_copies(archive.move_safety_copies(actor, broker, selection)))
        return redirect(back_url)
    context = {"broker": broker, "vhost": vhost, "facts": [("Queue", queue)], "count": len(ids), "back_url": back_url}
    return render(request, "messages/safety_copies/move.html", context)


def _iter_copy_views(
    rows: QuerySet[ArchivedMessage], first_number: int, reader: ContentReader
) -> Iterator[MessageView]:
    for number, row in enumerate(iter_loaded_messages(rows.values_list("pk", flat=True)), first_number):
        content = reader.read(read_content(row))
        kept = MessageEvent(datetime_from_ms(row.archived_ms), "ok", "ok", "Archived by", "Warren", "")
        yield build_message_view(number, content, bytes(row.digest).hex(), kept, archive_id=row.pk, note=row.note)


def _filter_by_replay(request: HttpRequest, copies: QuerySet[ArchivedMessage]) -> QuerySet[ArchivedMessage]:
    """`replay=0` selects the copies that have no known replay."""
    if "replay" not in request.GET:
        return copies
    return copies.filter(job=parse_id(request.GET["replay"]) or None)


_PATH = "brokers/<id:broker_id>/archive/copies"
urlpatterns: list[URLPattern] = [
    path(_PATH, safety_copies_page, name="safety_copies"),
    path(f"{_PATH}/move", act_on_safety_copies, {"permission": Permission.REPLAY}, name="safety_copies_move"),
    path(f"{_PATH}/delete", act_on_safety_copies, {"permission": Permission.PURGE}, name="safety_copies_delete"),
]
