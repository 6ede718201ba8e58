"""Finds the queues that a client's fault affects, so that their owners are notified."""

from collections.abc import Iterable
from typing import Final

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.detection.clients.reading import clean_name, load_definitions
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.temporary_queues import classify_stored_queues
from brokers.teams.ownership import load_owners

_MAX_QUEUES: Final = 100
_RECENT_MS: Final = 7 * DAY_MS


def pair_with_vhost(vhost: str, queues: Iterable[str]) -> tuple[tuple[str, str], ...]:
    """Return the value for `Finding.queues`."""
    return tuple((clean_name(vhost), clean_name(name)) for name in sorted(set(queues))[:_MAX_QUEUES])


def select_lasting_queues(broker: Broker, vhost: str, names: Iterable[str]) -> list[str]:
    """Return the queues, deleted or not, that are known to outlive their subscribers."""
    queues = classify_stored_queues(broker.pk, vhost, map(clean_name, names))
    return sorted(name for name, is_temporary in queues.items() if not is_temporary)


def find_queues_of_user(broker: Broker, vhost: str, user: str) -> list[str]:
    """Return the queues that a user consumes from, or else publishes to, or else those of the vhost's only team."""
    uses = Observation.objects.filter(
        broker=broker, vhost=vhost, user=clean_name(user), last_ms__gte=clock.now_ms() - _RECENT_MS
    ).values_list("name", flat=True)
    consumed = uses.filter(operation__in=[UsageOperation.CONSUME, UsageOperation.GET])
    return (
        select_lasting_queues(broker, vhost, consumed)
        or _find_bound_queues(broker, vhost, set(uses.filter(operation=UsageOperation.PUBLISH)))
        or _find_queues_of_only_team(broker, vhost)
    )


def _find_bound_queues(broker: Broker, vhost: str, exchanges: set[str]) -> list[str]:
    state = load_definitions(broker).get(vhost) if exchanges else None
    bindings = (state.bindings if state else None) or ()
    return [name for source, kind, name, *_ in bindings if kind == "queue" and source in exchanges]


def _find_queues_of_only_team(broker: Broker, vhost: str) -> list[str]:
    owners, snapshot = load_owners(), get_latest_snapshot(broker.pk)
    if snapshot is None or not owners.teams:
        return []
    names = (queue.name for queue in snapshot.table(Kind.QUEUE).objects if queue.vhost == vhost)
    teams = {name: team.pk for name in names if (team := owners.get_team(broker, vhost, name))}
    return list(teams)[:_MAX_QUEUES] if len(set(teams.values())) == 1 else []
