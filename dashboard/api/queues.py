"""`/brokers/{id}/queues`: the queues of a broker as a list, and one queue by its vhost and name."""

from __future__ import annotations

from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Router, Schema
from pydantic import Field, create_model

from brokers import leases
from brokers.measures.registry import measures_of
from brokers.registry.slots import KnownObject
from brokers.series.metrics import Kind
from dashboard.accounts.guards import no_such_broker
from dashboard.api.auth import rights
from dashboard.api.lists import figures_of, item, item_schema, measures_listed
from dashboard.api.raw_path import decoded
from dashboard.api.shapes import Moment, moment, plain, refuse_unknown
from dashboard.lists.queues.listing import QUEUES
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.queue_page.stream_readers import readers_of, without_address

router = Router(tags=["queues"])
_FIGURES = tuple(dict.fromkeys((*measures_listed(QUEUES), *(measure.name for measure in measures_of(Kind.QUEUE)))))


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
    why: str = Field(description="Why the consumers are unknown, if they are.")


class _Definition(Schema):
    operator_policy: str | None
    arguments: dict[str, Any]
    effective_policy: dict[str, Any] = Field(description="The combined definition of the policies that apply.")
    dead_letters_of: list[str] = Field(description="The first few queues, by name, that dead-letter to this queue.")
    dead_letter_sources: int = Field(description="The total number of queues that dead-letter to this queue.")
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
    stream_readers: StreamReaders | None = Field(
        description="Stream protocol consumers. Null if the queue is not a stream."
    )


QueueFull = create_model(
    "QueueFull",
    __base__=(_Definition, item_schema(QUEUES)),
    __doc__="A queue with its definition, metrics and counters.",
)


@router.get("/brokers/{id:broker_id}/queues/{vhost}/{name}", response=QueueFull, summary="Get a queue")
def get_queue(request: HttpRequest, broker_id: int, vhost: str, name: str) -> HttpResponse:
    """Return a queue. Percent-encode the vhost and name: queue `a/b` in vhost `/` is `%2F/a%2Fb`."""
    refuse_unknown(request)
    person = rights(request)
    brokers = facts_of(person, leases.now_ms(), [broker_id])
    if not brokers:
        raise no_such_broker()
    [facts] = brokers
    rows = QUEUES.rows(person, brokers)
    matching = rows.text("name").where(decoded(name).__eq__) & rows.text("vhost").where(decoded(vhost).__eq__)
    lines = QUEUES.lines(rows, matching.nonzero()[0])
    if not lines:
        raise Http404(f"Queue not found on {facts.name}, or you don't have access to it.")
    [line] = lines
    queue, detail = line.queue, line.detail
    definition = _Definition(
        operator_policy=detail.operator_policy,
        arguments=detail.arguments,
        effective_policy=detail.effective_policy,
        dead_letters_of=list(detail.dead_letters_of),
        dead_letter_sources=detail.dead_letter_sources,
        waits=detail.waits,
        node=detail.node if facts.sees_all_vhosts else None,
        members=list(detail.members) if facts.sees_all_vhosts else None,
        online=list(detail.online) if facts.sees_all_vhosts else None,
        first_seen=moment(queue.first_seen_ms or None),
        broker_state=detail.state,
        stream_readers=_readers(facts, queue) if detail.type == "stream" else None,
    )
    return plain({**item(QUEUES, line), **figures_of(line, _FIGURES), **definition.model_dump(mode="json")})


def _readers(facts: BrokerFacts, queue: KnownObject) -> StreamReaders:
    reading, readers = readers_of(facts.id, queue.vhost, queue.name)
    if not facts.sees_all_vhosts:
        readers = tuple(without_address(reader) for reader in readers)
    fields = StreamReader.model_fields
    return StreamReaders(
        at=moment(reading.at_ms),
        readers=[StreamReader(**{name: getattr(reader, name) for name in fields}) for reader in readers],
        why=reading.why,
    )
