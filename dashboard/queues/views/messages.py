"""Views for a queue's Messages tab, where users peek at messages.

The queue is read only when a user asks for it, and peeked messages are not stored.
"""

from functools import partial
from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters
from brokers.core.text.queue_links import get_archive_url
from brokers.core.units.plurals import format_message_count
from brokers.jobs.services import JobError
from brokers.messages.content.reading import load_content_reader, load_queue_reader
from brokers.messages.index.segments import find_message
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import ArchiveSpec
from brokers.messages.models import describe_protocol_question
from brokers.messages.reading.lock_cleanup import find_leftover_temporary_policy
from brokers.messages.reading.peek.filtering import PeekFilter, Scan, group_peeked_messages
from brokers.messages.reading.peek.streams import parse_stream_offset
from brokers.messages.reading.queue_lock import get_read_progress
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, get_request_actor
from dashboard.accounts.guards import describe_missing_permission, require_permission
from dashboard.accounts.rights import Permission, Rights, get_request_rights
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.common.queues.active_replay import check_no_active_replay
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.responses import redirect_with_full_page_load
from dashboard.messages.actions import messages as acting
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.actions.replays import start_audited_replay
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.messages.queries.collected import count_collected
from dashboard.messages.queries.messages_page import SHOWN, MessagesPage, build_peek_page
from dashboard.messages.queries.peek_callout import (
    MOST,
    USUAL,
    PeekNotice,
    fetch_peek_notice,
    parse_message_count,
    parse_peek_count,
)
from dashboard.messages.views.message_export import download_one_message
from dashboard.messages.views.scans import get_queue_or_404, render_dead_letter_queue_page
from dashboard.queues.views.header import build_header_context

# The longest that a request spends archiving. Any remaining messages stay in the queue.
_ARCHIVE_AT_MOST_S = 45.0
# Archiving more messages than this runs as a job.
_ARCHIVE_AT_ONCE = 2_000


@require_http_methods(["GET", "POST"])
def queue_messages_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a queue's Messages tab. A POST peeks at messages or archives them, depending on its `do` field."""
    rights = get_request_rights(request)
    queue, broker = get_queue_or_404(request, broker_id)
    if request.method == "GET" and not _should_show_messages_tab(request, queue):
        return render_dead_letter_queue_page(request, broker, queue)
    params = request.POST if request.method == "POST" else request.GET
    do = request.POST.get("do")
    if do == "peek_if_safe" and count_collected(broker.pk, queue.vhost, queue.name):
        url = _build_queue_page_url("pages:scan_messages", broker, queue)
        return redirect_with_full_page_load(request, f"{url}&archived=1")
    count = parse_peek_count(params.get("count", ""), _get_default_peek_count(queue, one_click=do == "peek_if_safe"))
    text = remove_nul_characters(params.get("text", ""))
    missing = _get_permission_error(rights, Permission.PEEK, broker, queue.vhost, queue.name)
    callout = partial(
        fetch_peek_notice, broker, queue.vhost, queue.name, count, missing, sees_all_vhosts=queue.facts.sees_all_vhosts
    )
    messages, problem = None, ""
    try:
        if do == "look" or (do == "peek_if_safe" and callout().is_safe):
            which = PeekFilter(text, skip=parse_message_count(params.get("skip", "")), keep=SHOWN)
            read = _peek_messages(get_request_actor(request), broker, queue, count, params.get("from", ""), which)
            messages = build_peek_page(read, clock.now(), which, queue.name)
        elif do == "take":
            return _archive_messages(request, broker, queue, count, text)
    except (ActionRefusedError, JobError) as error:
        problem = str(error)
    return _render_messages_tab(request, broker, queue, callout(), messages, problem)


@require_safe
def peek_progress_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Report how many messages have been read so far. Respond with 204 if the queue isn't being read."""
    rights = get_request_rights(request)
    queue, broker = get_queue_or_404(request, broker_id)
    require_permission(rights, Permission.PEEK, broker, queue.vhost, queue.name)
    count, total = get_read_progress(broker, queue.vhost, queue.name), parse_message_count(request.GET.get("of", ""))
    if count is None:
        return HttpResponse(status=HTTPStatus.NO_CONTENT)
    if count < total:
        progress = f"{count:,} of {total:,} read"
    else:
        progress = f"{count:,} read. Requeuing…" if total else f"{count:,} read"
    return HttpResponse(progress, content_type="text/plain; charset=utf-8")


@require_POST
def download_message(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Download one message as JSON. The request identifies it by its hash and its position in the queue.

    To avoid reading the queue again, the copy stored by the latest scan is used if there is one.
    """
    queue, broker = get_queue_or_404(request, broker_id)
    require_permission(get_request_rights(request), Permission.PEEK, broker, queue.vhost, queue.name)
    number, _, digest = request.POST.get("letter", "").partition("-")
    count = parse_peek_count(number)
    try:
        message = _find_untruncated_message(request, broker, queue, count, digest)
    except (ActionRefusedError, ScanUnavailableError) as error:
        messages.warning(request, str(error))
        return redirect(_build_current_page_url(request, broker, queue))
    content = load_content_reader(queue.name).read(message)
    return download_one_message(request, content, count, _build_current_page_url(request, broker, queue))


def _find_untruncated_message(
    request: HttpRequest, broker: Broker, queue: VisibleQueue, count: int, digest: str
) -> RawMessage:
    """Find a message in the queue's stored scan, or by peeking at the first `count` messages.

    Raises ActionRefusedError if the message is gone.
    """
    scan = find_latest_scan(broker.pk, queue.vhost, queue.name)
    if scan and (stored := find_message(scan, digest)) and not stored.is_body_truncated:
        record_scan_view_in_audit_log(get_request_actor(request), scan)
        return stored.raw
    acting.require_repeatable_peek(get_request_actor(request), broker, queue.vhost, queue.name, count)
    which = PeekFilter(digest=digest, keep=1)
    read = _peek_messages(get_request_actor(request), broker, queue, count, request.POST.get("from", ""), which)
    if not read.messages:
        raise ActionRefusedError(read.peek.fewer or "This message is no longer in the queue.")
    return read.messages[0].raw


def _get_default_peek_count(queue: VisibleQueue, *, one_click: bool) -> int:
    if one_click:
        # The user chose no count, so withhold at most one page of messages from the queue's consumers.
        return SHOWN
    # Peeking at a classic queue uses no redeliveries, and the memory budget limits its depth.
    return MOST if queue.detail.type == "classic" else USUAL


def _archive_messages(request: HttpRequest, broker: Broker, queue: VisibleQueue, count: int, text: str) -> HttpResponse:
    """Archive the first `count` messages of a queue. A large number is archived in a background job.

    Raises ActionRefusedError or JobError.
    """
    if text:
        raise ActionRefusedError(
            "Archiving takes the first messages, whatever they contain. Clear the text filter first."
        )
    actor = get_request_actor(request)
    if count > _ARCHIVE_AT_ONCE:
        check_no_active_replay(broker, queue.vhost, queue.name)
        archive = JobRequest(broker, ArchiveSpec(queue.vhost, queue.name, first=count), broker)
        job = start_audited_replay(authorize_replay(actor, archive, "start"), archive, NO_CONSENT)
        return redirect_with_full_page_load(request, reverse("pages:replay", args=[job.pk]))
    archived = acting.archive_messages(actor, broker, queue.vhost, queue.name, count, at_most_s=_ARCHIVE_AT_MOST_S)
    messages.success(request, f"Archived {format_message_count(len(archived.ids))}. {archived.fewer}".strip())
    return redirect_with_full_page_load(request, get_archive_url(broker.pk, queue.vhost, queue.name))


def _peek_messages(
    actor: Actor, broker: Broker, queue: VisibleQueue, count: int, begin: str, which: PeekFilter
) -> Scan:
    """Peek at a queue's messages. For a stream, `begin` is the starting offset or time.

    Raises RefusedError or ActionRefusedError.
    """
    if queue.detail.type != "stream":
        # The page has described the peek, so the user's click allows its policy.
        return acting.scan_messages(actor, broker, queue.vhost, queue.name, count, which, allow_policy=True)
    try:
        offset = parse_stream_offset(begin, timezone.get_current_timezone())
    except ValueError as error:
        detail = "Enter an offset (1200), a time (2026-11-23 03:04), first or last."
        raise ActionRefusedError(detail) from error
    peek = acting.peek_at_messages(actor, broker, queue.vhost, queue.name, count, offset)
    return group_peeked_messages(peek, which, load_queue_reader(broker.pk, queue.vhost, queue.name))


def _render_messages_tab(
    request: HttpRequest,
    broker: Broker,
    queue: VisibleQueue,
    plan: PeekNotice,
    found: MessagesPage | None,
    problem: str,
) -> HttpResponse:
    replay_off = _get_permission_error(get_request_rights(request), Permission.REPLAY, broker, queue.vhost, queue.name)
    read = get_read_progress(broker, queue.vhost, queue.name)
    context = {
        "broker": broker,
        "queue": queue,
        "plan": plan.without_archiving(replay_off),
        "read": read,
        "found": found,
        "archived": archiving.get_archived_messages(broker, queue.vhost, queue.name).count(),
        "collected_count": count_collected(broker.pk, queue.vhost, queue.name),
        "may_peek": get_request_rights(request).has_permission(Permission.PEEK, broker.pk, queue.vhost, queue.name),
        "begin": (request.POST or request.GET).get("from", ""),
        "text": (request.POST or request.GET).get("text", ""),
        # If the broker is unreachable, the callout already shows that error.
        "problem": "" if plan.unasked and plan.title in problem else problem,
        "left": find_leftover_temporary_policy(broker, queue.vhost, queue.name),
        "dead": queue.detail.is_dead_letter_queue,
        "page_url": _build_queue_page_url("pages:messages", broker, queue),
        "dead_letters_url": _build_queue_page_url("pages:dead_letter_queue", broker, queue),
        "reading_url": _build_queue_page_url("pages:reading", broker, queue),
        "whole_url": _build_queue_page_url("pages:download_message", broker, queue),
        "replay_url": reverse("pages:replay_selection", args=[broker.pk]),
        "may_replay": not replay_off and queue.detail.type != "stream" and not queue.detail.exclusive,
        "replay_off": replay_off,
        "protocol_question": describe_protocol_question(broker.pk, queue.vhost, queue.name),
    }
    context.update(build_header_context(request, queue, "messages"))
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "messages/queue.html", context, status=status)


def _get_permission_error(rights: Rights, permission: Permission, broker: Broker, vhost: str, queue: str) -> str:
    """Return the error message for a missing permission, or "" if the user has it."""
    if rights.has_permission(permission, broker.pk, vhost, queue):
        return ""
    return describe_missing_permission(rights, permission, broker, vhost, queue)


def _should_show_messages_tab(request: HttpRequest, queue: VisibleQueue) -> bool:
    """Return whether to show the queue's normal Messages tab rather than the page for dead-letter queues."""
    return not queue.detail.is_dead_letter_queue or request.path == reverse("pages:messages", args=[queue.facts.id])


def _build_current_page_url(request: HttpRequest, broker: Broker, queue: VisibleQueue) -> str:
    return _build_queue_page_url(
        "pages:messages" if _should_show_messages_tab(request, queue) else "pages:dead_letter_queue", broker, queue
    )


def _build_queue_page_url(name: str, broker: Broker, queue: VisibleQueue) -> str:
    return reverse(name, args=[broker.pk], query={"vhost": queue.vhost, "name": queue.name})


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/queue", queue_messages_page, name="dead_letter_queue"),
    path("brokers/<id:broker_id>/queue/messages", queue_messages_page, name="messages"),
    path("brokers/<id:broker_id>/queue/reading", peek_progress_view, name="reading"),
    path("brokers/<id:broker_id>/dead-letters/letter", download_message, name="download_message"),
]
