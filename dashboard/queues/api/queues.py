"""API endpoints that return a queue's details and set whether it counts as a dead-letter queue."""

import math
from dataclasses import asdict
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Router, Schema
from pydantic import Field, create_model

from brokers.core import clock
from brokers.metrics.consumer_states.pace_store import WorkSource
from brokers.metrics.registry import list_metrics
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.slots import KnownObject
from brokers.status.outcomes import Outcomes, get_queue_outcomes
from brokers.status.streams import load_stream_summary
from brokers.status.text.work import get_queue_work
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_or_404
from dashboard.common.api.lists import (
    build_item_schema,
    get_exported_metric_names,
    serialize_list_item,
    serialize_row_metrics,
)
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.common.queues.super_streams import find_super_stream
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.api.raw_path import decode_path_segment
from dashboard.core.api.schemas import Moment, StrictSchema, build_json_response, format_timestamp
from dashboard.messages.actions.dead_letter_override import override_dead_letter_queue_detection
from dashboard.queues.api.super_streams import StreamConsumerLag, SuperStreamItem, serialize_super_stream
from dashboard.queues.lists.listing import QUEUES
from dashboard.queues.queries.stream_readers import list_stopped_readers, redact_client_address

router = Router(tags=["queues"])
_FIGURES = tuple(
    dict.fromkeys((*get_exported_metric_names(QUEUES), *(measure.name for measure in list_metrics(Kind.QUEUE))))
)


class QueueWorkItem(Schema):
    """How a queue is worked. Unknown values are null."""

    pattern: WorkPattern | None
    source: WorkSource | None = Field(description="How Warren knows the pattern.")
    library: str | None = Field(description="The library or convention that implies the pattern.")
    interval_s: int | None = Field(description="The seconds between batches or polls, or the duration of a job.")
    last_consumed: Moment | None = Field(description="When a message was last consumed. Up to 2 minutes behind.")


def serialize_queue_work(snapshot: LatestSnapshot | None, slot: int) -> QueueWorkItem:
    work = get_queue_work(snapshot, slot)
    return QueueWorkItem(
        pattern=work.pattern,
        source=work.source,
        library=work.library,
        interval_s=None if work.interval_s is None else round(work.interval_s),
        last_consumed=format_timestamp(work.worked_ms),
    )


class MessageOutcomes(Schema):
    """Estimated numbers of messages by outcome. The outcomes don't overlap, and unknown values are null."""

    span_s: float | None = Field(description="The period in seconds: 2 minutes, or up to 10 on a quiet queue.")
    acked: int | None = Field(description="Includes automatic acknowledgments.")
    requeued: int | None
    retried: int | None = Field(description="Rejected or republished into `retry_queues`.")
    rejected: int | None
    moved: int | None = Field(description="Acked and republished to `error_queues` by the consumer.")
    expired: int | None
    over_delivery_limit: int | None
    over_length_limit: int | None
    other: int | None = Field(description="Left without a delivery for an unknown reason, such as a purge.")
    dead_letter_exchange: str | None = Field(description="Null if the queue has none.")
    dead_letter_queues: list[str] = Field(description="Where rejected, expired and dropped messages go.")
    loses_dead_letters: bool = Field(description="True if those messages are known to reach no queue.")
    error_queues: list[str]
    retry_queues: list[str]


def serialize_outcomes(outcomes: Outcomes) -> MessageOutcomes:
    values = asdict(outcomes)
    numbers = {name: value for name, value in values.items() if isinstance(value, float)}
    values |= {name: None if math.isnan(n) else round(n) for name, n in numbers.items()}
    return MessageOutcomes(**values)


class StreamReader(Schema):
    """A consumer that uses the stream protocol. Unknown values are null."""

    group: str = Field(description="The consumer group's name. Empty if there is no group.")
    connection: str
    subscription: int | None
    active: bool | None = Field(description="False if the consumer is on standby in its group.")
    offset: int | None = Field(description="The offset of the last message sent to the consumer.")
    behind: int | None = Field(description="The number of messages between `offset` and the end of the stream.")
    behind_s: float | None = Field(description="The age in seconds of the consumer's next message.")
    at_least: bool = Field(
        description=(
            "True if `behind_s` is a lower bound, because the message is older than the stream's known history."
        )
    )


class StreamReaders(Schema):
    """A stream's consumers by group, with the largest lag first."""

    at: Moment | None = Field(description="When the broker reported the consumers. Null if it has not.")
    readers: list[StreamReader]
    stopped: list[StreamConsumerLag] = Field(description="The consumers of any protocol that are stuck or missing.")
    why: str = Field(description="Why the consumers are unknown, if they are.")


class QueueBadge(Schema):
    """A badge in the queue's header."""

    label: str = Field(description="For display only. The wording may change.")
    tone: str = Field(description="`critical`, `warning`, `notice`, `dead`, `unknown`, `idle` or `ok`.")


class _Definition(Schema):
    operator_policy: str | None
    arguments: dict[str, Any]
    work: QueueWorkItem
    effective_policy: dict[str, Any] = Field(description="The combined definition of the policies that apply.")
    dead_letters_of: list[str] = Field(description="The first few queues, by name, that dead-letter to this queue.")
    dead_letter_sources: int = Field(description="The total number of queues that dead-letter to this queue.")
    dead_letter_override: bool | None = Field(
        description="Whether a member marked the queue as a dead-letter queue or as an ordinary one. Null if neither."
    )
    waits: bool = Field(
        description="True for a delay queue, such as a retry queue, which is not meant to have consumers."
    )
    node: str | None = Field(description="The leader node. Null if unknown or if you can't see the whole broker.")
    members: list[str] | None = Field(
        description="The nodes that host a replica. Null unless you can see the whole broker."
    )
    online: list[str] | None
    first_seen: Moment | None
    broker_state: str | None = Field(description="The queue state as reported by RabbitMQ.")
    badges: list[QueueBadge] = Field(description="The worst first.")
    outcomes: MessageOutcomes = Field(description="How messages recently left the queue.")
    super_stream: str | None = Field(description="The super stream that this stream is a partition of.")
    stream_readers: StreamReaders | None = Field(
        description="Stream protocol consumers. Null if the queue is not a stream."
    )


QueueFull = create_model(
    "QueueFull",
    __base__=(_Definition, build_item_schema(QUEUES)),
    __doc__="A queue with its definition, metrics and counters.",
)


@router.get(
    "/brokers/{id:broker_id}/queues/{vhost}/{name}", operation_id="get_queue", response=QueueFull, summary="Get a queue"
)
def get_queue(request: HttpRequest, broker_id: int, vhost: str, name: str) -> HttpResponse:
    """Return a queue. Percent-encode the vhost and name: queue `a/b` in vhost `/` is `%2F/a%2Fb`."""
    person = get_api_rights(request)
    brokers = list_broker_states(person, clock.now_ms(), [broker_id])
    if not brokers:
        raise build_broker_not_found_error()
    [facts] = brokers
    rows = QUEUES.load_rows(person, brokers)
    matching = rows.get_text_column("name").build_mask_of_matching_rows(
        decode_path_segment(name).__eq__
    ) & rows.get_text_column("vhost").build_mask_of_matching_rows(decode_path_segment(vhost).__eq__)
    lines = QUEUES.get_row_data(rows, matching.nonzero()[0])
    if not lines:
        raise Http404(f"Queue not found on {facts.name}, or you don't have access to it.")
    [line] = lines
    queue, detail = line.queue, line.detail
    definition = _Definition(
        operator_policy=detail.operator_policy,
        arguments=detail.arguments,
        work=serialize_queue_work(facts.snapshot, queue.slot),
        effective_policy=detail.effective_policy,
        dead_letters_of=list(detail.dead_letters_of),
        dead_letter_sources=detail.dead_letter_sources,
        dead_letter_override=detail.dead_letter_override,
        waits=detail.waits,
        node=detail.node if facts.sees_all_vhosts else None,
        members=list(detail.members) if facts.sees_all_vhosts else None,
        online=list(detail.online) if facts.sees_all_vhosts else None,
        first_seen=format_timestamp(queue.first_seen_ms or None),
        broker_state=detail.state,
        badges=[QueueBadge(label=badge.word, tone=badge.tone) for badge in line.badges],
        outcomes=serialize_outcomes(get_queue_outcomes(facts.snapshot if facts.has_fresh_data else None, queue.slot)),
        super_stream=detail.super_stream or None,
        stream_readers=_serialize_stream_readers(facts, queue) if detail.type == "stream" else None,
    )
    return build_json_response(
        {
            **serialize_list_item(QUEUES, line),
            **serialize_row_metrics(line, _FIGURES),
            **definition.model_dump(mode="json"),
        }
    )


class DeadLetterDetection(StrictSchema):
    """Whether to treat a queue as a dead-letter queue."""

    dead_letter_override: bool | None = Field(
        strict=True, description="True for a dead-letter queue, false for an ordinary queue, or null to detect it."
    )


@router.put(
    "/brokers/{id:broker_id}/queues/{vhost}/{name}/dead-letter-override",
    operation_id="override_dead_letter_detection",
    response=DeadLetterDetection,
    summary="Override dead-letter detection",
)
def override_dead_letter_detection(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: DeadLetterDetection
) -> DeadLetterDetection:
    """Mark a queue as a dead-letter queue or as an ordinary queue. Requires the operator role on the vhost."""
    rights = get_api_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    queue = find_queue(rights, broker_id, decode_path_segment(vhost), decode_path_segment(name), clock.now_ms())
    if queue is None:
        raise Http404(f"Queue not found on {broker.name}, or you don't have access to it.")
    override_dead_letter_queue_detection(
        get_api_actor(request), broker, queue.vhost, queue.name, body.dead_letter_override
    )
    return body


@router.get(
    "/brokers/{id:broker_id}/super-streams/{vhost}/{name}",
    operation_id="get_super_stream",
    response=SuperStreamItem,
    summary="Get a super stream",
)
def get_super_stream(request: HttpRequest, broker_id: int, vhost: str, name: str) -> SuperStreamItem:
    """Return a super stream with the combined lag of its partitions."""
    vhost = decode_path_segment(vhost)
    name = decode_path_segment(name)
    stream = find_super_stream(get_api_rights(request), broker_id, vhost, name)
    if stream is None:
        raise Http404("Super stream not found.")
    return serialize_super_stream(vhost, name, stream)


def _serialize_stream_readers(facts: VisibleBrokerState, queue: KnownObject) -> StreamReaders:
    reading = load_stream_summary(facts.id)
    readers = reading.filter_by_stream(queue.vhost, queue.name)
    if not facts.sees_all_vhosts:
        readers = tuple(redact_client_address(reader) for reader in readers)
    fields = StreamReader.model_fields
    return StreamReaders(
        at=format_timestamp(reading.at_ms),
        readers=[StreamReader(**{name: getattr(reader, name) for name in fields}) for reader in readers],
        stopped=[StreamConsumerLag.from_orm(one) for one in list_stopped_readers(facts.snapshot, reading, queue.slot)],
        why=reading.why,
    )
