"""The dialogs that reveal the masked values of a message or a ledger. The result is rendered once and never stored."""

from http import HTTPStatus
from typing import Any, Final

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.debug import sensitive_variables
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters
from brokers.messages.index import store
from brokers.messages.index.segments import find_message
from brokers.messages.reading.peek.streams import parse_stream_offset
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import get_messages_with_content
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission, require_vhost_access
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.core.ids import parse_whole_number
from dashboard.messages.actions import messages as acting
from dashboard.messages.actions.reveal import MAX_REASON, get_masked_or_unmasked_content_reader, reveal_ledger
from dashboard.messages.forms.content import LedgerRevealForm, RevealForm
from dashboard.messages.queries.message_view import MessageEvent, build_download_url, build_message_view
from dashboard.messages.queries.peek_callout import parse_peek_count
from dashboard.messages.queries.replays.ledger import find_ledger_messages
from dashboard.messages.queries.replays.page import build_ledger_row
from dashboard.messages.queries.replays.visible_replays import get_replay_or_404

_LEDGER_ROWS: Final = 100


@sensitive_variables()
@require_http_methods(["GET", "POST"])
def reveal_message(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask for a reason, then show an unmasked message from the archive, a stored scan or its queue."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost, queue, digest = (remove_nul_characters(request.GET.get(name, "")) for name in ("vhost", "name", "digest"))
    require_vhost_access(rights, broker, vhost)
    require_permission(rights, Permission.PEEK, broker, vhost, queue)
    if request.method == "GET":
        require_permission(rights, Permission.REVEAL, broker, vhost, queue)
    form = RevealForm(request.POST if request.method == "POST" else None)
    context: dict[str, Any] = {
        "form": form,
        "back": reverse("pages:messages", args=[broker.pk], query={"vhost": vhost, "name": queue}),
        "reads_queue": not request.GET.keys() & {"archived", "scan"},
    }
    if form.is_valid():
        try:
            reader = get_masked_or_unmasked_content_reader(
                get_request_actor(request), broker, vhost, queue, form.cleaned_data["reason"], digest=digest
            )
            message, is_complete = _find_message(request, broker, vhost, queue, digest)
        except (ActionRefusedError, store.ScanUnavailableError) as error:
            form.add_error(None, str(error))
        else:
            end = MessageEvent(clock.now(), "ok", "ok", "Revealed by", rights.username, "")
            context["message"] = build_message_view(_parse_message_position(request), reader.read(message), digest, end)
            context["download"] = build_download_url(message) if is_complete else ""
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "messages/content/reveal.html", context, status=status)


def _find_message(request: HttpRequest, broker: Broker, vhost: str, queue: str, digest: str) -> tuple[RawMessage, bool]:
    """Return the message with the given digest, and whether its body is complete."""
    if "archived" in request.GET:
        rows = get_messages_with_content().filter(broker=broker, vhost=vhost, queue=queue)
        row = rows.filter(pk=parse_whole_number(request.GET["archived"]) or 0).first()
        if row is None or bytes(row.digest).hex() != digest:
            raise ActionRefusedError("This message is no longer in the archive.")
        return read_content(row), True
    if "scan" in request.GET:
        scan = store.find_latest_scan(broker.pk, vhost, queue)
        stored = find_message(scan, digest) if scan else None
        if stored is None:
            raise store.ScanUnavailableError
        return stored.raw, not stored.is_body_truncated
    try:
        start = parse_stream_offset(request.GET.get("from", ""), timezone.get_current_timezone())
    except ValueError as error:
        raise ActionRefusedError("The stream offset is invalid. Peek again.") from error
    actor = get_request_actor(request)
    position = _parse_message_position(request)
    acting.require_repeatable_peek(actor, broker, vhost, queue, position)
    peek = acting.peek_at_messages(actor, broker, vhost, queue, position, start)
    for found in peek.messages:
        if found.digest == digest:
            return found.raw, True
    raise ActionRefusedError("This message is no longer at the same position in the queue. Peek again.")


def _parse_message_position(request: HttpRequest) -> int:
    return parse_peek_count(request.GET.get("position", ""), 1)


@sensitive_variables()
@require_http_methods(["GET", "POST"])
def reveal_replay_ledger(request: HttpRequest, replay_id: int) -> HttpResponse:
    """Ask the user for a reason, then show a replay's unmasked message IDs and routing keys."""
    rights = get_request_rights(request)
    replay = get_replay_or_404(rights, replay_id)
    if request.method == "GET":
        for permission in (Permission.PEEK, Permission.REVEAL):
            require_permission(rights, permission, replay.job.broker, replay.spec.vhost, replay.spec.queue)
    form = LedgerRevealForm(request.POST if request.method == "POST" else None)
    context: dict[str, Any] = {"form": form, "replay": replay}
    if form.is_valid():
        scope = "one message ID" if form.cleaned_data["message_id"] else f"first {_LEDGER_ROWS} entries"
        revealed = reveal_ledger(get_request_actor(request), replay, form.cleaned_data["reason"], scope)
        matches = find_ledger_messages(revealed, form.cleaned_data["message_id"], _LEDGER_ROWS)
        context |= {
            "matches": matches,
            "rows": [build_ledger_row(replay, one, timezone.get_current_timezone()) for one in matches.messages],
            # The download's URL contains the reason, and proxies log URLs.
            "reason": replay.reader.mask_text(form.cleaned_data["reason"])[:MAX_REASON],
        }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "messages/replays/reveal.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/messages/reveal", reveal_message, name="reveal_message"),
    path("replays/<id:replay_id>/reveal", reveal_replay_ledger, name="reveal_ledger"),
]
