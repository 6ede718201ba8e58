"""Gives a replay's source finder the current topology."""

from brokers.messages.content.source.failure_site import build_source_finders
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import Spec
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError, NoVhostPermissionsError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.stored_details import load_queue_details
from brokers.topology.reading import Topology, fetch_topology
from brokers.topology.stored import load_packed_topology


def load_source_finder(source: Broker, spec: Spec, target_topology: Topology) -> SourceFinder:
    """Return a replay's source finder, fetching the source's topology if the target's differs. Raises BrokerError."""
    archived_from = None
    if spec.from_archive:
        archived_from = next(iter(load_queue_details(source.pk, spec.vhost, [spec.queue])), QueueDetail())
    stored = load_packed_topology(source.pk, spec.vhost)
    former = build_source_finders(stored, spec.queue)[0] if stored else None
    if spec.target_vhost == spec.vhost and spec.target_broker_id in {None, source.pk}:
        return SourceFinder(spec.queue, target_topology, None, archived_from, former)
    try:
        return SourceFinder(spec.queue, fetch_topology(source, spec.vhost), target_topology, archived_from, former)
    except NotFoundError, ForbiddenError, NoVhostPermissionsError:
        # An archive outlives its vhost, and a named target needs no source queue.
        if not spec.from_archive and spec.target and not spec.target.is_named:
            raise
    return SourceFinder(spec.queue, Topology({}, {}, ()), target_topology)
