"""API endpoints that report which permissions RabbitMQ users use, and how that data is collected."""

from typing import Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.access.usage.coverage import read_coverage
from brokers.access.usage.evidence import PERIOD_MS, read_user_activity
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.registry.models import Broker
from dashboard.access.actions import usage as acting
from dashboard.access.queries.usage import load_usage_status
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role, get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.quantities import Days
from dashboard.core.api.schemas import Moment, StrictSchema, Text, format_timestamp

router = Router(tags=["access"])


class UsageGapItem(Schema):
    """A period in which a source of usage data, such as polling, recorded nothing."""

    start: Moment
    end: Moment
    reason: str


class UsageSourceItem(Schema):
    """The status of one source of usage data, such as polling, over the last 90 days."""

    source: Literal["polling", "events", "channels", "log"]
    status: str = Field(description="collecting, starting, off, paused or failed.")
    error: str | None
    since: Moment | None
    coverage: float | None = Field(description="The fraction of the time since `since` in which the source worked.")
    gaps: list[UsageGapItem] = Field(description="The latest 100.")


class UsageStatusItem(Schema):
    """The state of usage collection on a broker."""

    listening: bool
    vhost: str
    sources: list[UsageSourceItem]


class ListenerSettings(StrictSchema):
    """The settings of the event listener."""

    listening: bool
    vhost: Text = Field("/", max_length=255, description="The vhost of `amq.rabbitmq.event`.")


class UserUsageQuery(Schema):
    """The RabbitMQ user, vhost and number of days for which to report usage."""

    user: Text = Field(max_length=255)
    vhost: Text = Field(max_length=255)
    days: Days = Field(PERIOD_MS // DAY_MS, ge=1, le=400)


class ObservedUseItem(Schema):
    """An operation that a RabbitMQ user was seen performing on a queue or exchange."""

    operation: str
    permission: str
    kind: str
    name: str
    pattern: str | None = Field(description="For generated names, a pattern for all of them. `name` is an example.")
    first_seen: Moment
    last_seen: Moment


class BlindSpotItem(Schema):
    """A reason why Warren may have missed some uses of a permission."""

    permission: str
    code: str
    text: str


class UserUsageItem(Schema):
    """A user's observed activity in a vhost."""

    last_seen: Moment | None
    uses: list[ObservedUseItem]
    blind_spots: list[BlindSpotItem]


@router.get(
    "/brokers/{id:broker_id}/usage",
    operation_id="get_usage_status",
    response=UsageStatusItem,
    summary="Get the state of usage collection",
)
def get_usage_status(request: HttpRequest, broker_id: int) -> UsageStatusItem:
    """Return the status and the outages of each source of permission usage data.

    Requires the operator role on the broker.
    """
    return _serialize_usage_status(get_broker_and_require_role(get_api_rights(request), broker_id, Role.OPERATOR))


@router.put(
    "/brokers/{id:broker_id}/usage",
    operation_id="set_usage_listener",
    response=UsageStatusItem,
    summary="Enable or disable the event listener",
)
def set_usage_listener(request: HttpRequest, broker_id: int, body: ListenerSettings) -> UsageStatusItem:
    """Enable or disable the listener that collects permission usage from RabbitMQ's events.

    Requires the administrator role on the broker. The response is 409 if the event exchange plugin is not enabled, or
    if Warren lacks a RabbitMQ permission that the listener needs.
    """
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    if body.listening:
        acting.enable_event_listener(get_api_actor(request), broker, body.vhost)
    else:
        acting.disable_event_listener(get_api_actor(request), broker)
    return _serialize_usage_status(broker)


@router.get(
    "/brokers/{id:broker_id}/usage/user",
    operation_id="get_user_usage",
    response=UserUsageItem,
    summary="Get a user's observed usage",
)
def get_user_usage(request: HttpRequest, broker_id: int, query: Query[UserUsageQuery]) -> UserUsageItem:
    """Return a RabbitMQ user's observed activity in a vhost, and the reasons why it may be incomplete.

    Requires the operator role on the vhost.
    """
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    require_role(get_api_rights(request), Role.OPERATOR, broker, query.vhost)
    usage = read_user_activity(broker, query.user, query.vhost, clock.now_ms() - query.days * DAY_MS)
    uses = [
        ObservedUseItem(
            operation=use.operation,
            permission=use.permission,
            kind=use.kind,
            name=use.name,
            pattern=use.pattern or None,
            first_seen=format_timestamp(use.first_ms) or "",
            last_seen=format_timestamp(use.last_ms) or "",
        )
        for use in usage.uses
    ]
    spots = [BlindSpotItem(permission=spot.permission, code=spot.code, text=spot.text) for spot in usage.blind_spots]
    return UserUsageItem(last_seen=format_timestamp(usage.last_seen_ms), uses=uses, blind_spots=spots)


def _serialize_usage_status(broker: Broker) -> UsageStatusItem:
    status, now = load_usage_status(broker), clock.now_ms()
    coverage = read_coverage(broker.pk, now - PERIOD_MS, now)
    sources = [
        UsageSourceItem(
            source=row.source.value,
            status=row.status,
            error=row.error or None,
            since=format_timestamp(coverage[row.source].first_ms),
            coverage=row.coverage,
            gaps=[
                UsageGapItem(
                    start=format_timestamp(gap.from_ms) or "", end=format_timestamp(gap.to_ms) or "", reason=gap.reason
                )
                for gap in coverage[row.source].gaps[-100:]
            ],
        )
        for row in status.sources
    ]
    return UsageStatusItem(listening=status.listening, vhost=status.vhost, sources=sources)
