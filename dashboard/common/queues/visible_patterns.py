"""Checks name patterns against only the objects that a user can see."""

from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from brokers.registry.slots import KnownObject
from dashboard.accounts.rights import Rights, Role


def build_pattern_check(rights: Rights, broker_id: int | None = None) -> PatternCheck:
    """Return a check on one broker, or on all that the user can see."""
    brokers = (one for one in Broker.objects.only("name") if broker_id in {None, one.pk})
    visible = [one for one in brokers if rights.can_see_broker(one.pk)]
    return PatternCheck(visible, lambda pk, vhost: rights.has_role(Role.VIEWER, pk, vhost), _list_polled_queues)


def _list_polled_queues(broker_id: int) -> list[KnownObject]:
    """Owners, rules, silences and lists use the snapshot, which gets a queue's new settings only with the next poll."""
    snapshot = get_latest_snapshot(broker_id)
    return snapshot.table(Kind.QUEUE).objects if snapshot else []
