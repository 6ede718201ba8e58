"""Lists the brokers, vhosts and queues that a user may replay messages to."""

from dataclasses import dataclass

from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.rights import ANY_QUEUE, Permission, Rights

# The maximum number of autocomplete suggestions. Other names can still be typed.
_SUGGESTED = 500


@dataclass(frozen=True, slots=True)
class ReplayTargetChoices:
    """The brokers to choose from, as (ID, name) pairs, and the vhost names to suggest."""

    brokers: tuple[tuple[str, str], ...]
    vhosts: tuple[str, ...]


def get_replay_target_choices(rights: Rights) -> ReplayTargetChoices:
    """Return the brokers and vhosts that a user may replay to. Runs two queries."""
    able = {scope.broker_id for scope in rights.scopes if scope.on_team_queues.has_permission(Permission.REPLAY)}
    rows = Broker.objects.order_by("name").values_list("id", "name", "production")
    brokers = [
        (pk, f"{name} [Production]" if production else name)
        for pk, name, production in rows
        if None in able or pk in able
    ]
    vhosts = BrokerObject.objects.filter(kind=Kind.VHOST, gone_ms=None, broker_id__in=dict(brokers)).order_by("name")
    places = vhosts.values_list("broker_id", "name").iterator()
    names = dict.fromkeys(name for pk, name in places if rights.has_permission(Permission.REPLAY, pk, name, ANY_QUEUE))
    return ReplayTargetChoices(tuple((str(pk), name) for pk, name in brokers), tuple(names)[:_SUGGESTED])


def list_target_queue_names(broker_id: int, vhost: str, source: str | None = None) -> list[str]:
    """Return a vhost's queue names, sorted and excluding the source queue. Runs one query."""
    rows = BrokerObject.objects.filter(kind=Kind.QUEUE, gone_ms=None, broker_id=broker_id, vhost=vhost)
    return list(rows.exclude(name=source).order_by("name").values_list("name", flat=True)[:_SUGGESTED])
