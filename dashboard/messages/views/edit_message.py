"""The dialog that edits and replays one message from a queue scan or from the archive."""

from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters
from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url, get_archive_url
from brokers.jobs.services import JobError
from brokers.messages.content.reading import Content, load_content_reader
from brokers.messages.index.segments import find_message
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan
from brokers.messages.ledger.spec import ReplaySpec
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.sending.preparing.route_lookup import count_by_source_queue
from brokers.messages.sending.undo.availability import check_undo
from brokers.messages.store.contents import read_content
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import get_text_property
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.confirmations.contract import NO_CONSENT, ConfirmationRequiredError
from dashboard.common.confirmations.views import create_confirmation_prompt, parse_posted_confirmation
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.forms.json_check import InvalidJsonForm, find_json_error_caused_by_edit
from dashboard.core.ids import parse_id
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.messages.actions.edited_replays import (
    OriginalMessage,
    build_edit_request,
    publish_edited_copy,
)
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.actions.replays import start_audited_replay
from dashboard.messages.actions.saved_header_edits import load_header_edits
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.messages.forms.edit_message import EditMessageForm
from dashboard.messages.queries.replays.replay_targets import list_target_queue_names
from dashboard.messages.queries.replays.undo import build_undo_notice
from dashboard.messages.queries.selected import find_selected_messages, read_param

_TITLE = "Edit and replay"
_NAMING_PROPERTIES = {"message_id": "Message ID", "correlation_id": "Correlation ID", "type": "Type"}


@require_http_methods(["GET", "POST"])
def edit_message(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Edit and replay the scanned or archived message that the query string identifies."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost = remove_nul_characters(request.GET.get("vhost", ""))
    archived = ArchivedMessage.objects.filter(pk=parse_id(request.GET.get("letter", "")), broker=broker, vhost=vhost)
    source = ReplaySpec(vhost, archived.values_list("queue", flat=True).first() or read_param(request.GET, "name"))
    require_permission(rights, Permission.PEEK, broker, vhost, source.queue)
    access = authorize_replay(get_request_actor(request), JobRequest(broker, source, broker))
    back_url = build_dead_letters_url(broker.pk, vhost, request.GET.get("name", ""))
    try:
        original = (
            _load_message_from_archive(request, broker, source)
            if "letter" in request.GET
            else _load_message_from_queue_scan(request, broker)
        )
        back_url = (get_archive_url if original.is_archived else build_dead_letters_url)(
            broker.pk, vhost, original.queue
        )
        content = load_content_reader(original.queue).read(original.raw)
        form = EditMessageForm(
            request.POST if request.method == "POST" else None,
            original.raw,
            content,
            _infer_source_queue(broker, original),
        )
    except (ScanUnavailableError, ActionRefusedError, CodecError) as error:
        problem = f"This message can’t be edited. {error}" if isinstance(error, CodecError) else str(error)
        return render(
            request, "messages/replays/unavailable.html", {"title": _TITLE, "problem": problem, "back_url": back_url}
        )
    problem, prompt = "", None
    json_error = find_json_error_caused_by_edit(original.raw.body, form.message.body) if form.is_valid() else ""
    if json_error and "send_invalid_json" not in request.POST:
        form.add_error("body", json_error)
    if form.is_valid():
        keeps_key = form.cleaned_data["keep_routing_key"]
        try:
            replay = build_edit_request(broker, original, form.message, form.route, keep_routing_key=keeps_key)
            if form.cleaned_data["remove_original"]:
                _require_promised_undo(request, replay)
                return redirect("pages:replay", start_audited_replay(access, replay, NO_CONSENT).pk)
            publish_edited_copy(access, original, form.message, replay, parse_posted_confirmation(request))
        except ConfirmationRequiredError as error:
            prompt = create_confirmation_prompt(request, error)
        except (ActionRefusedError, JobError) as error:
            problem = str(error)
        else:
            messages.success(request, "Published the edited message and kept the original.")
            return redirect(get_dialog_parent_url(request) or back_url)
    queue = find_queue(rights, broker.pk, vhost, original.queue, clock.now_ms())
    context = {
        "broker": broker,
        "original": original,
        "facts": _summarize_message(original, content),
        "form": form,
        "json_form": InvalidJsonForm(request.POST) if json_error else None,
        "undo": build_undo_notice(rights, check_undo()),
        "problem": problem,
        "prompt": prompt,
        "back_url": back_url,
        "queues": list_target_queue_names(broker.pk, vhost, original.queue),
        "saved_edits": load_header_edits(broker, vhost, original.queue).items(),
        "can_remove": original.is_archived or queue is None or queue.detail.type != "stream",
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors or problem or prompt else HTTPStatus.OK
    return render(request, "messages/replays/edit.html", context, status=status)


def _require_promised_undo(request: HttpRequest, replay: JobRequest) -> None:
    if "expects_undo" in request.POST and not replay.spec.keeps_undo:
        raise ActionRefusedError("Undo is no longer available, so nothing was sent. Submit again to replay without it.")


def _summarize_message(original: OriginalMessage, content: Content) -> list[tuple[str, str]]:
    """Return labeled values that identify the message and its source queue, with masking applied."""
    facts = [("Archived from" if original.is_archived else "Queue", original.queue)]
    names = {
        label: get_text_property(content.masked_message.properties, name) for name, label in _NAMING_PROPERTIES.items()
    }
    return facts + [
        (label, formats.escape_bidi_controls(name.decode(errors="replace"))) for label, name in names.items() if name
    ]


def _infer_source_queue(broker: Broker, original: OriginalMessage) -> str:
    """Return the queue that a replay would choose, or "" to let the user choose."""
    try:
        place = broker, original.vhost, original.queue
        [queue] = count_by_source_queue(*place, [(original.delivery, 1)], is_archive=original.is_archived)
    except BrokerError:
        return ""
    return queue


def _load_message_from_archive(request: HttpRequest, broker: Broker, source: ReplaySpec) -> OriginalMessage:
    rows = ArchivedMessage.objects.filter(broker=broker, vhost=source.vhost, queue=source.queue, place=Place.HERE)
    row = get_object_or_404(rows, pk=parse_id(request.GET["letter"]))
    return OriginalMessage(row.vhost, row.queue, bytes(row.digest).hex(), read_content(row), is_archived=True)


def _load_message_from_queue_scan(request: HttpRequest, broker: Broker) -> OriginalMessage:
    """Raises ScanUnavailableError if the scan can't be read, and ActionRefusedError if the message can't be edited."""
    if find_latest_scan(broker.pk, read_param(request.GET, "vhost"), read_param(request.GET, "name")) is None:
        raise ActionRefusedError("Editing requires a current copy. Peek at the queue under Dead letters first.")
    found = find_selected_messages(get_request_rights(request), broker, request.GET)
    message = find_message(found.scan, request.GET.get("digest", ""))
    if message is None:
        raise ActionRefusedError(
            "Warren has no copy of this message. Peek again under Dead letters, then edit the message."
        )
    if not found.selected.count:
        raise ActionRefusedError("This message was already replayed, archived or deleted.")
    if message.is_body_truncated:
        raise ActionRefusedError("This message is too large for Warren to keep a copy. Archive it, then edit it there.")
    record_scan_view_in_audit_log(get_request_actor(request), found.scan)
    return OriginalMessage(found.scan.vhost, found.scan.queue, message.digest, message.raw)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/dead-letters/edit", edit_message, name="edit_message")]
