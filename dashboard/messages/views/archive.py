"""The archive pages, which show messages that Warren removed from their queues and stored."""

from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core.nul_characters import remove_nul_characters
from brokers.core.text.queue_links import build_dead_letters_url, get_archive_url
from brokers.jobs.services import JobError
from brokers.messages.content.reading import load_content_reader
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.ledger.spec import ArchiveSpec
from brokers.messages.sending.undo.availability import UndoOffer
from brokers.messages.store.contents import read_content
from brokers.messages.store.notes import count_restored_messages
from brokers.messages.store.storage import get_messages_with_content
from brokers.registry.models import Broker
from brokers.teams.ownership import load_owners
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission, require_vhost_access
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.confirmations.contract import NO_CONSENT, ConfirmationRequiredError
from dashboard.common.confirmations.preview import Preview
from dashboard.common.confirmations.views import (
    create_confirmation_prompt,
    parse_posted_confirmation,
    render_confirmation_page,
)
from dashboard.common.failures import convert_broker_errors
from dashboard.core.ids import parse_whole_number
from dashboard.core.responses import sanitize_local_path
from dashboard.messages.actions import archive
from dashboard.messages.actions.put_back import start_put_back
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_request import JobRequest, build_reference, check_source_and_target
from dashboard.messages.actions.replays import start_audited_replay
from dashboard.messages.queries.archive_rows import ArchiveListing
from dashboard.messages.queries.replays.undo import build_undo_notice
from dashboard.messages.queries.selected import ScanSelection, find_selected_messages, read_param
from dashboard.messages.views.message_export import download_one_message
from dashboard.messages.views.scans import get_queue_or_404, render_archived_groups_page
from dashboard.messages.views.selection_actions import render_action_error

_PAGE_SIZE = 50


@require_safe
def archive_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List all the messages that Warren stores, or one queue's archived messages if the URL names a queue."""
    rights = get_request_rights(request)
    broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
    if broker is not None and "name" in request.GET:
        return _show_archived_messages(request, broker)
    vhost = remove_nul_characters(request.GET.get("vhost", ""))
    listing = ArchiveListing(rights, broker_id, vhost)
    context = {
        "broker": broker,
        "page": Paginator([*listing.waiting, *listing.copies], _PAGE_SIZE).get_page(request.GET.get("page")),
        "waiting_count": sum(row.readable_count for row in listing.waiting),
        "queue_count": sum(row.readable_count > 0 for row in listing.waiting),
    }
    return render(request, "messages/archive.html", context)


@require_safe
def download_archived_message(request: HttpRequest, archive_id: int) -> HttpResponse:
    """Download an archived message as a line of JSON."""
    rights = get_request_rights(request)
    row = get_object_or_404(get_messages_with_content().select_related("broker"), pk=archive_id)
    require_permission(rights, Permission.PEEK, row.broker, row.vhost, row.queue)
    content = load_content_reader(row.queue).read(read_content(row))
    return download_one_message(request, content, row.pk, get_archive_url(row.broker_id, row.vhost, row.queue))


@require_http_methods(["GET", "POST"])
def move_queue_to_archive(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a dialog that archives all of a queue's ready messages, without peeking at them first."""
    (queue, broker), actor = get_queue_or_404(request, broker_id), get_request_actor(request)
    shown = parse_whole_number(request.POST.get("shown"))
    move = JobRequest(broker, ArchiveSpec(queue.vhost, queue.name, first=shown), broker)
    access = authorize_replay(actor, move)
    next_url = sanitize_local_path(request.GET.get("next", ""))
    back_url = next_url or build_dead_letters_url(broker.pk, queue.vhost, queue.name)
    try:
        if shown:
            job = start_audited_replay(access, move, NO_CONSENT)
            return redirect(next_url or reverse("pages:replay", args=[job.pk]))
        with convert_broker_errors(actor.rights, broker):
            count = check_source_and_target(actor.rights, move)
    except (ActionRefusedError, JobError) as error:
        return render_action_error(request, "Archive", str(error), back_url)
    count = int(max(0, queue.get_metric("ready"))) if count is None else count
    if not count:
        return render_action_error(request, "Archive", "The queue has no ready messages.", back_url)
    facts = [("Queue", queue.name)]
    if team := load_owners().get_team(broker, queue.vhost, queue.name):
        facts.append(("Owner", team.name))
    context = {"broker": broker, "queue": queue, "count": count, "facts": facts, "back_url": back_url}
    return render(request, "messages/move_to_archive.html", context)


def _show_archived_messages(request: HttpRequest, broker: Broker) -> HttpResponse:
    vhost = read_param(request.GET, "vhost")
    require_vhost_access(get_request_rights(request), broker, vhost)
    return render_archived_groups_page(request, broker, vhost, read_param(request.GET, "name"))


@require_http_methods(["GET", "POST"])
def act_on_archive(request: HttpRequest, broker_id: int, permission: Permission) -> HttpResponse:
    """Show a dialog that puts back or deletes the selected archived messages. Deleting works without the broker."""
    rights, query = get_request_rights(request), request.GET.copy()
    broker, vhost = get_broker_or_404(rights, broker_id), read_param(query, "vhost")
    require_permission(rights, permission, broker, vhost, read_param(query, "name"))
    verb = "Delete" if permission is Permission.PURGE else "Put back"
    query["archived"], back_url = "1", get_archive_url(broker.pk, vhost, read_param(query, "name"))
    try:
        found = find_selected_messages(rights, broker, query)
        if not found.selected.count:
            return render_action_error(request, verb, "These messages are no longer in the archive.", back_url)
        ids = tuple(found.selected.index.records["origin"][found.selected.rows].tolist())
        notes = tuple(f"{label}: {value}" for label, value in found.filters)
        listed = archive.ArchiveSelection(
            vhost, found.scan.queue, ids, notes, from_scan=build_reference(found.selected)
        )
        if permission is Permission.PURGE:
            return confirm_and_delete(request, broker, listed, found.back_url)
        return _put_messages_back(request, found, listed)
    except (ScanUnavailableError, ActionRefusedError, JobError) as error:
        return render_action_error(request, verb, str(error), back_url)


def _put_messages_back(request: HttpRequest, found: ScanSelection, listed: archive.ArchiveSelection) -> HttpResponse:
    broker = found.scan.broker
    rows = listed.find_messages(broker)
    if request.method == "GET":
        totals = {"count": rows.count(), "restored": count_restored_messages(rows)}
        return render(request, "messages/put_back.html", {"broker": broker, "found": found, **totals})
    shown = parse_whole_number(request.POST.get("shown")) or 0
    job = start_put_back(get_request_actor(request), broker, listed.vhost, listed.queue, rows, shown)
    return redirect("pages:replay", job.pk)


def confirm_and_delete(
    request: HttpRequest, broker: Broker, listed: archive.ArchiveSelection, back_url: str
) -> HttpResponse:
    actor = get_request_actor(request)
    consent = parse_posted_confirmation(request)
    if not consent.token:
        preview = archive.preview_archived_message_deletion(actor, broker, listed)
        return _render_deletion(request, listed, preview, back_url)
    keep_undo = "skip_undo" not in request.POST
    try:
        deletion = archive.delete_archived_messages(actor, broker, listed, consent, keep_undo=keep_undo)
    except ConfirmationRequiredError as error:
        return _render_deletion(request, listed, error, back_url)
    messages.success(request, listed.describe_deletion(deletion.count))
    return redirect("pages:replay", deletion.job_id) if deletion.job_id else redirect(back_url)


def _render_deletion(
    request: HttpRequest, listed: archive.ArchiveSelection, asked: Preview | ConfirmationRequiredError, back_url: str
) -> HttpResponse:
    if listed.is_copies:
        return render_confirmation_page(request, asked, back_url)
    prompt = create_confirmation_prompt(request, asked)
    notice = build_undo_notice(get_request_rights(request), UndoOffer(prompt.preview.undo))
    context = {"prompt": prompt, "cancel_url": back_url, "notice": notice, "has_undo": True}
    status = HTTPStatus.UNPROCESSABLE_ENTITY if prompt.reason else HTTPStatus.OK
    return render(request, "messages/delete_archived.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("archive", archive_page, name="archive"),
    path("archive/messages/<id:archive_id>", download_archived_message, name="archived_message"),
    path("brokers/<id:broker_id>/archive", archive_page, name="broker_archive"),
    path("brokers/<id:broker_id>/dead-letters/move-to-archive", move_queue_to_archive, name="scan_move"),
    path(
        "brokers/<id:broker_id>/archive/put-back",
        act_on_archive,
        {"permission": Permission.REPLAY},
        name="archived_put_back",
    ),
    path(
        "brokers/<id:broker_id>/archive/delete",
        act_on_archive,
        {"permission": Permission.PURGE},
        name="archived_delete",
    ),
]
