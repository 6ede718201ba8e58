"""A queue whose steady traffic has stopped, and the evidence around it."""

from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

from django.db.models import Q

from brokers.access.models import AccessChange
from brokers.access.usage.models import CoveredPeriod, Observation
from brokers.access.usage.operations import UsageOperation, UsageSource
from brokers.core.clock import MINUTE_MS
from brokers.detection.detector import Context
from brokers.detection.routes import Routes
from brokers.polling.models import BrokerEvent
from brokers.registry.slots import KnownObject
from brokers.timeline.annotations.models import Annotation
from brokers.timeline.models import AffectedObject

# How long a change can take to reach a publisher, as in a rolling deploy.
LEAD_MS: Final = 3 * MINUTE_MS
_SLACK_MS: Final = 20_000
_MAX_ROWS: Final = 5_000


class Cause(NamedTuple):
    text: str
    advice: str
    # The exchange that no longer routes to the queue.
    exchange: str = ""
    links: tuple[tuple[str, str], ...] = ()
    member: str = ""
    # The event can be a step in retiring an application, unlike a failure.
    may_be_planned: bool = True


@dataclass
class VhostEvents:
    """What happened in a vhost since `since_ms`. Each list is loaded once, however many queues have stopped."""

    context: Context
    vhost: str
    routes: Routes
    since_ms: int

    @cached_property
    def changes(self) -> list[AffectedObject]:
        rows = AffectedObject.objects.filter(broker=self.context.broker, vhost=self.vhost, at_ms__gte=self.since_ms)
        actions = ("binding.delete", "exchange.delete", "policy.set", "policy.delete", "consumers.version")
        return list(rows.filter(action__in=actions).select_related("change").order_by("-at_ms")[:_MAX_ROWS])

    @cached_property
    def access_changes(self) -> list[AccessChange]:
        rows = AccessChange.objects.filter(broker=self.context.broker, at_ms__gte=self.since_ms)
        return list(rows.filter(vhost__in=["", self.vhost]).order_by("-at_ms")[:_MAX_ROWS])

    @cached_property
    def node_events(self) -> list[BrokerEvent]:
        rows = BrokerEvent.objects.filter(broker=self.context.broker, at_ms__gte=self.since_ms)
        return list(rows.order_by("-at_ms")[:_MAX_ROWS])

    @cached_property
    def deploys(self) -> list[Annotation]:
        scope = Q(broker=None) | Q(Q(vhost=None) | Q(vhost=self.vhost), broker=self.context.broker)
        kinds = (Annotation.Kind.DEPLOY, Annotation.Kind.ROLLBACK)
        is_recent = Q(at_ms__gte=self.since_ms) | Q(end_ms__gte=self.since_ms)
        return list(Annotation.objects.filter(scope, is_recent, kind__in=kinds)[:_MAX_ROWS])

    @cached_property
    def listed_ms(self) -> int:
        """When the connections were last listed."""
        periods = CoveredPeriod.objects.filter(broker=self.context.broker, source=UsageSource.POLLING)
        return periods.order_by("-to_ms").values_list("to_ms", flat=True).first() or self.context.now_ms

    @cached_property
    def usage(self) -> dict[str, list[Observation]]:
        """The users' activity, by operation."""
        operations = (
            *(UsageOperation.PUBLISH, UsageOperation.UNKNOWN_PUBLISH, UsageOperation.SIGN_IN),
            *(UsageOperation.FAILED_SIGN_IN, UsageOperation.REFUSED, UsageOperation.CONNECT),
        )
        found: dict[str, list[Observation]] = {operation: [] for operation in operations}
        rows = Observation.objects.filter(broker=self.context.broker, last_ms__gte=self.since_ms)
        rows = rows.exclude(client__startswith="Warren: ")
        for row in rows.filter(operation__in=operations, vhost__in=["", self.vhost])[:_MAX_ROWS]:
            found[row.operation].append(row)
        return found


@dataclass
class Stop:
    queue: KnownObject
    # When the run began, when its last message arrived, and the longest normal pause.
    began_ms: int
    at_ms: int
    gap_ms: int
    # Messages per second during the run.
    rate: float
    events: VhostEvents
    # Whether the queue has a publish counter.
    is_counted: bool = True

    @cached_property
    def upstream(self) -> set[str]:
        return self.events.routes.find_upstream_exchanges(("queue", self.queue.name))

    def coincides_with(self, earliest_ms: int, latest_ms: int, lead_ms: int = 0) -> bool:
        """Return whether an event between two times can have happened when the traffic stopped."""
        return earliest_ms <= self.at_ms + self.gap_ms + _SLACK_MS and latest_ms >= self.at_ms - lead_ms - _SLACK_MS

    def list_changes(self, *actions: str, lead_ms: int = 0) -> list[AffectedObject]:
        return [
            row
            for row in self.events.changes
            if row.action in actions
            and self.coincides_with(row.change.since_ms if row.change else row.at_ms, row.at_ms, lead_ms)
        ]
