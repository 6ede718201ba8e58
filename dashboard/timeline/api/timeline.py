"""`/timeline`: changes, deploys, replays, node events and alerts, newest first."""

from typing import Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.accounts.guards import get_broker_or_404
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, format_timestamp
from dashboard.core.api.timestamps import FORMATS
from dashboard.timeline.queries import Category, Event, TimelineTarget, read_timeline
from dashboard.timeline.queries.event import Position
from dashboard.timeline.queries.read import ALL, OF_OBJECTS

router = Router(tags=["timeline"])


class TimelineQuery(Schema):
    """Filters for the timeline."""

    broker_id: BrokerId | None = None
    vhost: str = Field("", max_length=1020)
    kind: Literal["queue", "exchange", "policy", "operator_policy"] | None = Field(
        None, description="With `broker_id`, `vhost` and `name`: only events on this object and related objects."
    )
    name: str = Field("", max_length=1020)
    type: Category | None = None
    q: str = Field("", max_length=200, description="Words to search for.")
    from_: str = Field("", alias="from", description=f"{FORMATS}.")
    to: str = Field("", description=f"{FORMATS}.")
    before: str = Field("", description="The `id` of an event. Only older events are returned.")
    limit: int = Field(100, ge=1, le=500)


class TimelineEvent(Schema):
    """One event."""

    id: str
    at: Moment = Field(description="When the event happened, or when Warren found the change.")
    earliest: Moment | None = Field(
        description="For a change that polling found: the earliest time it can have happened."
    )
    end: Moment | None
    type: Category
    action: str = Field(description="For example `policy.set`, `note.deploy` or `consumers.gone`.")
    title: str
    detail: str
    who: str
    broker_id: int | None = Field(description="Null for a note on all brokers.")
    vhost: str | None
    undo_entry_id: int | None = Field(description="The audit entry to undo, if you can undo the change.")
    undone: bool


class TimelinePage(Schema):
    """One page of events."""

    items: list[TimelineEvent]
    next: str | None = Field(description="The URL of the next page. Null on the last page.")


@router.get("/timeline", operation_id="list_timeline_events", response=TimelinePage, summary="List timeline events")
def list_timeline_events(request: HttpRequest, query: Query[TimelineQuery]) -> TimelinePage:
    """List the events on the brokers and vhosts that you can see, newest first."""
    if query.broker_id is not None:
        get_broker_or_404(get_api_rights(request), query.broker_id)
    if (query.kind or query.name) and not (query.kind and query.name and query.vhost and query.broker_id):
        raise ProblemError(422, errors={"name": "To select an object, set `broker_id`, `vhost`, `kind` and `name`."})
    before = Position.parse(query.before)
    if query.before and before is None:
        raise ProblemError(422, errors={"before": "Use the `id` of an event."})
    since_ms = timestamps.parse_timestamp_field("from", query.from_)
    until_ms = timestamps.parse_timestamp_field("to", query.to)
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise ProblemError(422, errors={"from": "`from` must not be later than `to`."})
    timeline = read_timeline(
        get_api_rights(request),
        TimelineTarget(query.broker_id, query.vhost, query.kind or "", query.name),
        limit=query.limit,
        categories=[query.type] if query.type else OF_OBJECTS if query.kind else ALL,
        search=query.q,
        since_ms=since_ms,
        until_ms=until_ms,
        before=before,
    )
    params = request.GET.copy()
    params["before"] = str(timeline.older)
    next_url = f"{request.path}?{params.urlencode()}" if timeline.older else None
    return TimelinePage(items=[serialize_event(event) for event in timeline.events], next=next_url)


def serialize_event(event: Event) -> TimelineEvent:
    return TimelineEvent(
        id=str(event.position),
        at=format_timestamp(event.at_ms) or "",
        earliest=format_timestamp(event.since_ms),
        end=format_timestamp(event.end_ms),
        type=event.category,
        action=event.action,
        title=event.title,
        detail=event.detail,
        who=event.who,
        broker_id=event.broker_id,
        vhost=event.vhost or None,
        undo_entry_id=event.position.number if event.undo_url else None,
        undone=event.is_undone,
    )
