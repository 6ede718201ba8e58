"""API endpoints that preview and run a live tap."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Annotated, Final, Literal

import msgspec
from django.http import HttpRequest, StreamingHttpResponse
from ninja import Field, Query, Router, Schema

from brokers.messages.tap import DEFAULT_DURATION_S, MAX_DURATION_S
from brokers.messages.tap.firehose import TapTarget
from brokers.messages.tap.plan import TapPlan
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.streaming import build_streaming_response, reload_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Permission
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_file_response
from dashboard.core.api.quantities import accept_text
from dashboard.core.api.schemas import StrictSchema, Text
from dashboard.messages.actions.reveal import MAX_REASON, get_masked_or_unmasked_content_reader
from dashboard.messages.actions.tap import TapRequest, TapSession, preview_tap
from dashboard.messages.actions.tap_feed import iter_event_batches
from dashboard.messages.api.message_export import MEDIA_TYPES
from dashboard.messages.api.messages import convert_peek_errors_to_http

router = Router(tags=["messages"])
_PATH: Final = "/brokers/{id:broker_id}/tap"
# The time between two reads, which leaves most of the web process to other users.
_PAUSE_S: Final = 0.12


class TapQuery(Schema):
    """The queue or exchange to watch."""

    vhost: Text = Field(min_length=1, max_length=255)
    name: Text = Field(max_length=255, description="The name of the queue, stream or exchange.")
    kind: Literal["queue", "exchange"] = "queue"


class TapIn(TapQuery, StrictSchema):
    """A tap to run."""

    search: Text = Field("", max_length=1000, description="Only messages that match: text, an ID or `field:value`.")
    count: Annotated[int | None, accept_text()] = Field(None, ge=1, description="Stop after this many messages.")
    duration_s: Annotated[int, accept_text("s")] = Field(DEFAULT_DURATION_S, ge=1, le=MAX_DURATION_S)
    reveal: Text = Field("", max_length=MAX_REASON, description="A reason to show masked values. It is audited.")


class TapPreview(Schema):
    """What a tap would show."""

    can_start: bool
    summary: str
    blind_spots: list[str] = Field(description="The messages that the tap can't see.")
    risks: list[str] = Field(description="The cost of the tap or, if it can't start, of enabling tracing.")
    enable_command: str = Field(
        description="If tracing is off and the broker has had no AMQP 1.0 clients, the command to run on each node."
    )
    disable_command: str = Field(description="The command that undoes `enable_command`.")


@router.get(f"{_PATH}/plan", operation_id="plan_tap", response=TapPreview, summary="Preview a live tap")
def plan_tap(request: HttpRequest, broker_id: int, query: Query[TapQuery]) -> TapPlan:
    """Describe a tap without changing the broker. Requires the permission to peek."""
    rights = get_api_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    with convert_peek_errors_to_http():
        return preview_tap(rights, broker, TapTarget(query.vhost, query.kind, query.name))


@router.post(
    _PATH,
    operation_id="run_tap",
    summary="Watch messages live",
    openapi_extra=build_openapi_file_response(MEDIA_TYPES),
)
def run_tap(request: HttpRequest, broker_id: int, body: TapIn) -> StreamingHttpResponse:
    """Stream copies of messages as they are published. Requires the permission to peek.

    Each line has a `message` or a `status`. A status is sent when the tap is running, every 5 seconds, and last. The
    last one has the `state` `ended`, with `end_reason`, `failed` and the number of `missed` messages. If you
    can't keep up, the tap also stops copying at times, for a total of `unbound_s` seconds.

    Only a stream can be watched unless tracing is enabled in the vhost. Warren never enables it.

    Closing the connection stops the tap.
    """
    plan = plan_tap(request, broker_id, body)
    if not plan.can_start:
        raise ProblemError(422, plan.refusal)
    actor = get_api_actor(request)
    target = TapTarget(body.vhost, body.kind, body.name)
    tap = TapRequest(get_broker_or_404(actor.rights, broker_id), target, body.duration_s, body.reveal)
    if not actor.rights.has_permission(Permission.REVEAL, broker_id, body.vhost, target.queue):
        # With a reason, this records the attempt and raises, before the response has begun.
        get_masked_or_unmasked_content_reader(actor, tap.broker, body.vhost, body.name, body.reveal, scope="live tap")
    session = TapSession(actor, tap, partial(reload_rights, request))

    def iter_lines() -> Iterator[bytes]:
        with closing(iter_event_batches(session, body.search, body.count, pause_s=_PAUSE_S)) as batches:
            yield from map(msgspec.json.Encoder().encode_lines, batches)

    media_type = request.get_preferred_type(list(MEDIA_TYPES)) or "application/x-ndjson"
    return build_streaming_response(request, iter_lines(), media_type)
