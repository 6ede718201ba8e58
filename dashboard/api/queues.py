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
    """A consumer of a stream that reads by the stream protocol. Null is unknown."""

    group: str = Field(description="The name that consumers of a group share; empty for none.")
    connection: str
    subscription: int | None
    active: bool | None = Field(description="False: it waits for its turn in its group.")
    offset: int | None = Field(description="Of the last message that was sent to it.")
    behind: int | None = Field(description="Messages between that and the end of the stream.")
    behind_s: float | None = Field(description="Seconds since the next message that it gets came in.")
    at_least: bool = Field(description="That message is older than what is known of the stream.")


class StreamReaders(Schema):
    """Who read a stream at a moment, by group, those furthest behind first."""

    at: Moment | None = Field(description="When the broker told it; null: it did not.")
    readers: list[StreamReader]
    why: str = Field(description="Why it is not known, where it is not.")


class _Definition(Schema):
    operator_policy: str | None
    arguments: dict[str, Any]
    effective_policy: dict[str, Any] = Field(description="What the policies that apply set together.")
    dead_letters_of: list[str] = Field(description="Queues whose letters are routed here, the first of them by name.")
    dead_letter_sources: int = Field(description="How many queues these are in all.")
    waits: bool = Field(description="Messages only wait here for their time, as in a retry: nobody is to consume it.")
    node: str | None = Field(description="The node that leads it; null also for who does not see the whole broker.")
    members: list[str] | None = Field(description="Nodes that hold it; null for who does not see the whole broker.")
    online: list[str] | None
    first_seen: Moment | None
    broker_state: str | None = Field(description="The broker's own word for the queue's state.")
    stream_readers: StreamReaders | None = Field(
        description="Consumers by the stream protocol; null where it is no stream."
    )


QueueFull = create_model(
    "QueueFull",
    __base__=(_Definition, item_schema(QUEUES)),
    __doc__="A queue with its definition, all its measures and its counters.",
)


@router.get("/brokers/{id:broker_id}/queues/{vhost}/{name}", response=QueueFull, summary="Get a queue")
def get_queue(request: HttpRequest, broker_id: int, vhost: str, name: str) -> HttpResponse:
    """One queue by its vhost and name, both percent-encoded: the queue `a/b` of the vhost `/` is `%2F/a%2Fb`."""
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
        raise Http404(f"{facts.name} has no such queue now, or none that you may see.")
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
