"""Gives a replay's source finder the current topology."""

from brokers.messages.content.source.failure_site import build_source_finders
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import Spec
from brokers.polling.definitions.dead_letter_overrides import load_vhost_overrides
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
    marks = load_vhost_overrides(spec.target_broker_id or source.pk, spec.target_vhost)
    if spec.target_vhost == spec.vhost and spec.target_broker_id in {None, source.pk}:
        return SourceFinder(spec.queue, target_topology, None, archived_from, former, target_marks=marks)
    try:
        topology = fetch_topology(source, spec.vhost)
    except NotFoundError, ForbiddenError, NoVhostPermissionsError:
        # An archive outlives its vhost, and a named target needs no source queue.
        if not spec.from_archive and spec.target and not spec.target.is_named:
            raise
        return SourceFinder(spec.queue, Topology({}, {}, ()), target_topology, target_marks=marks)
    return SourceFinder(spec.queue, topology, target_topology, archived_from, former, target_marks=marks)
