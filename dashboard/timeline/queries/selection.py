"""Selects timeline events by broker, vhost and object, within the user's permissions."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec
from django.db.models import Q, QuerySet

from brokers.core.large_tables import Unindexed, match_unindexed
from brokers.core.nul_characters import remove_nul_characters
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies import policy
from brokers.rabbitmq.policies.copies import is_own_policy
from brokers.registry.details import QueueDetail, VhostDetail, decode_queue_detail
from brokers.registry.models import Broker, BrokerObject
from brokers.timeline.models import AffectedObject
from brokers.timeline.state import POLICY_KINDS
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights, Role
from dashboard.timeline.queries.event import Category

MESSAGE_ACTIONS: Final = frozenset(
    {"queue.purge", "letters.purge", "messages.get", "messages.publish", "letters.tap_copies"}
    | {f"letters.{verb}" for verb in ("replay", "take", "put_back", "discard", "publish", "archive", "delete", "edit")}
)
_OBJECT_KINDS: Final = ("queue", "exchange", *POLICY_KINDS)
# An object is checked against this many of its vhost's latest policy changes.
_POLICY_CHANGES: Final = 200
# With more purges, replays and similar actions, a vhost's existing queues are read instead of the older actions.
_MAX_MESSAGE_ACTIONS: Final = 500


class TimelineTarget(NamedTuple):
    """Identifies the broker, vhost, queue, exchange or policy whose timeline is requested.

    A `broker_id` of None means all brokers, and an empty `vhost` means all vhosts.
    """

    broker_id: int | None = None
    vhost: str = ""
    kind: str = ""
    name: str = ""


@dataclass(slots=True)
class EventScope:
    """A broker or vhost to read timeline events from.

    `objects` optionally narrows the scope to specific queues, exchanges or policies, given as (kind, name) pairs.
    """

    broker_id: int
    vhost: str = ""
    objects: set[tuple[str, str]] = field(default_factory=set)
    # Queues whose purges and replays count, but not their other events.
    dead_letter_queues: set[str] = field(default_factory=set)
    # The `AffectedObject` rows of policy changes that applied to the objects.
    policy_changes: set[int] = field(default_factory=set)

    def list_object_names(self, kind: str) -> list[str]:
        return sorted(name for own_kind, name in self.objects if own_kind == kind)

    def get_affected_objects(self, since_ms: int | None) -> QuerySet[AffectedObject]:
        """Return the records of changes that affected the selected queues, exchanges and policies."""
        condition = Q(pk__in=self.policy_changes)
        for kind in {kind for kind, _ in self.objects}:
            condition |= Q(broker_id=self.broker_id, kind=kind, name__in=self.list_object_names(kind), vhost=self.vhost)
        return AffectedObject.objects.filter(condition, Q() if since_ms is None else Q(at_ms__gte=since_ms))


@dataclass(frozen=True, slots=True)
class EventSelection:
    """Filters for reading events. `limit` is roughly how many to read from each source, such as the audit log."""

    rights: Rights
    places: tuple[EventScope, ...]
    brokers: dict[int, str]
    categories: frozenset[Category]
    limit: int
    since_ms: int | None = None
    until_ms: int | None = None
    search: str = ""
    open_alerts: bool = True
    oldest_first: bool = False
    # A change that was found after `until_ms` is included if it may have happened before.
    by_earliest_time: bool = False
    # If set, only the alerts on exactly these targets count, not all alerts in their vhost or broker.
    alerts_on: tuple[TimelineTarget, ...] | None = None

    def build_scope_filter(
        self, for_objects: Callable[[EventScope], Q] | None = None, role: Role = Role.VIEWER, vhost_field: str = "vhost"
    ) -> Q:
        """Return a filter for events in the selected brokers and vhosts, limited to those where the user has `role`.

        To see an event that belongs to no vhost, the user needs that role on the whole broker.
        """
        condition = Q(pk__in=[])
        for place in self.places:
            by_object = for_objects(place) if place.objects and for_objects else Q()
            here = match_unindexed("broker", place.broker_id) if by_object else self.match_brokers(place.broker_id)
            if place.vhost:
                if not self.rights.has_role(role, place.broker_id, place.vhost):
                    continue
                here &= Q((vhost_field, place.vhost))
            elif not self.rights.has_role(role, place.broker_id):
                vhosts = BrokerObject.objects.filter(broker_id=place.broker_id, kind="vhost")
                has_role = self.rights.build_vhost_predicate_for_role(place.broker_id, role)
                allowed = filter(has_role, vhosts.values_list("name", flat=True))
                here &= Q((f"{vhost_field}__in", list(allowed)))
            condition |= here & by_object
        return condition

    def match_brokers(self, *broker_ids: int) -> Q:
        """Return a filter that lets the database read events in time order, instead of sorting them all."""
        return Q(broker_id__in=broker_ids) if len(self.places) == 1 else match_unindexed("broker", *broker_ids)

    def build_period_filter(self, time_field: str, latest_field: str = "") -> Q:
        """Return a filter for rows whose `time_field` is in the selected period.

        For rows that cover a time range, also pass `latest_field`, the end of the range. Such a row matches if its
        range overlaps the period.
        """
        condition = Q() if self.until_ms is None else Q((f"{time_field}__lte", self.until_ms))
        return (
            condition if self.since_ms is None else condition & Q((f"{latest_field or time_field}__gte", self.since_ms))
        )

    def build_search_filter(self, *fields: str) -> Q:
        """Return a filter for rows that contain every search term, each in any of the given fields."""
        terms = remove_nul_characters(self.search).split()[:10]
        return Q(*(Q(*((f"{name}__icontains", term) for name in fields), _connector=Q.OR) for term in terms))

    def get_ordering(self, time_field: str) -> tuple[str, str]:
        """Return the arguments for `order_by`."""
        return (time_field, "pk") if self.oldest_first else (f"-{time_field}", "-pk")


def convert_targets_to_scopes(
    rights: Rights, targets: Iterable[TimelineTarget]
) -> tuple[tuple[EventScope, ...], dict[int, str]]:
    """Return the scopes of the targets that the user may see, and their brokers' names by ID."""
    brokers = {pk: name for pk, name in Broker.objects.values_list("pk", "name") if rights.can_see_broker(pk)}
    places: dict[tuple[int, str, bool], EventScope] = {}
    for target in dict.fromkeys(targets):
        is_object = target.kind in _OBJECT_KINDS and bool(target.vhost)
        vhost = target.vhost or (target.name if target.kind == "vhost" else "")
        for broker_id in brokers if target.broker_id is None else brokers.keys() & {target.broker_id}:
            if "\x00" in vhost + target.name or (vhost and not rights.can_see_vhost(broker_id, vhost)):
                continue
            place = places.setdefault((broker_id, vhost, is_object), EventScope(broker_id, vhost))
            if is_object:
                place.objects.add((target.kind, target.name))
    for place in places.values():
        _add_related_objects(place)
    return tuple(places.values()), {place.broker_id: brokers[place.broker_id] for place in places.values()}


def _add_related_objects(place: EventScope) -> None:
    """Add the objects' policies, their dead-letter queues, and the queues that dead-letter into them."""
    if not place.list_object_names("queue") and not place.list_object_names("exchange"):
        return
    queues = BrokerObject.objects.filter(broker_id=place.broker_id, kind="queue", vhost=place.vhost)
    details = _load_details_by_name(queues.filter(name__in=place.list_object_names("queue")), QueueDetail)
    possible = _load_possible_dead_letter_queues(place, queues)
    place.dead_letter_queues = {name for name, one in possible.items() if details.keys() & set(one.dead_letters_of)}
    if sources := {name for detail in details.values() for name in detail.dead_letters_of}:
        place.objects |= {("queue", name) for name in sources}
        details |= _load_details_by_name(queues.filter(name__in=sources), QueueDetail)
    changes = AffectedObject.objects.filter(broker_id=place.broker_id, kind__in=POLICY_KINDS, vhost=place.vhost)
    latest = list(
        changes.order_by(Unindexed("pk").desc()).values_list("pk", "kind", "name", "before", "after")[:_POLICY_CHANGES]
    )
    if not latest:
        return
    vhosts = BrokerObject.objects.filter(broker_id=place.broker_id, kind="vhost", vhost="", name=place.vhost)
    vhost = _load_details_by_name(vhosts, VhostDetail).get(place.vhost, VhostDetail())
    for pk, kind, name, *versions in latest:
        current = (vhost.policies if kind == "policy" else vhost.operator_policies) or ()
        others = [other for other in current if other.name != name]
        candidates = [msgspec.convert({**one, "vhost": place.vhost, "name": name}, Policy) for one in versions if one]
        # An import records only the policy's name.
        candidates = candidates or [other for other in current if other.name == name]
        # Warren's copy passes a change on, instead of overriding it.
        others = [one for one in others if not is_own_policy(one.name, one.pattern)]
        if any(_is_policy_effective(candidate, others, place, details) for candidate in candidates):
            place.policy_changes.add(pk)


def _load_possible_dead_letter_queues(place: EventScope, queues: QuerySet[BrokerObject]) -> dict[str, QueueDetail]:
    """Only a dead-letter queue's definition names its sources, so load the queues whose messages were handled."""
    actions = AuditEntry.objects.filter(action__in=MESSAGE_ACTIONS).order_by("-at")
    latest = list(actions.values_list("broker_id", "vhost", "subject")[:_MAX_MESSAGE_ACTIONS])
    handled = {name for broker_id, vhost, name in latest if (broker_id, vhost) == (place.broker_id, place.vhost)}
    found = _load_details_by_name(queues.filter(name__in=handled), QueueDetail)
    if len(latest) == _MAX_MESSAGE_ACTIONS:
        for name, detail in queues.filter(gone_ms=None).values_list("name", "detail"):
            if b'"dead_letters_of":["' in bytes(detail):
                found[name] = decode_queue_detail(bytes(detail))
    return found


def _is_policy_effective(
    candidate: Policy, others: list[Policy], place: EventScope, queues: dict[str, QueueDetail]
) -> bool:
    """Return whether `candidate` would win against `others` on any queue or exchange in `place`."""
    for kind, name in place.objects:
        queue_type = queues.get(name, QueueDetail()).type
        if kind not in POLICY_KINDS and all(
            policy.find_matching_policy(policies, place.vhost, name, queue_type, kind=kind) is candidate
            for policies in ([candidate], [candidate, *others])
        ):
            return True
    return False


def _load_details_by_name[Detail: (QueueDetail, VhostDetail)](
    objects: QuerySet[BrokerObject], struct: type[Detail]
) -> dict[str, Detail]:
    return {
        name: msgspec.json.decode(bytes(detail), type=struct) for name, detail in objects.values_list("name", "detail")
    }
