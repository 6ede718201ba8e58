"""Finds the permissions that an application may use without leaving a trace."""

from collections.abc import Iterable, Iterator

from brokers.access.suggestions import reasons
from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.needs import find_binding_needs
from brokers.access.suggestions.reasons import Need, list_name_needs
from brokers.access.suggestions.vhost_objects import Resource, VhostObjects
from brokers.rabbitmq.libraries.access import PUBLISH
from brokers.rabbitmq.permissions.decision import CONFIGURE, READ, WRITE
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE


def find_unseen_needs(user: str, applications: Applications) -> Iterator[Need]:
    """Yield what a suggestion keeps for lack of evidence."""
    seen, objects = applications.activity[user], applications.objects
    if not seen.saw_traffic:
        yield from list_name_needs((READ,), reasons.UNATTRIBUTED, objects.fetched)
        if not (seen.saw_startup and objects.reports_rebinding):
            yield from list_name_needs((READ,), reasons.REBINDING, objects.destinations)
        return
    if seen.has_short_channels:
        published = (objects.published | {DEFAULT_EXCHANGE}) - (applications.publishers.keys() - {DEFAULT_EXCHANGE})
        yield from list_name_needs(PUBLISH, reasons.UNATTRIBUTED, published)
        fetched = (name for name in objects.fetched if not applications.readers[name])
        yield from list_name_needs((CONFIGURE, READ), reasons.UNATTRIBUTED, fetched)
    idle_exchanges = applications.unclaimed & objects.exchanges
    yield from list_name_needs(PUBLISH, reasons.UNPUBLISHED, idle_exchanges)
    yield from list_name_needs((CONFIGURE,), reasons.UNCLAIMED, applications.find_unclaimed_queues(user))
    yield from list_name_needs((WRITE,), reasons.UNPUBLISHED, applications.idle_entry_exchanges)
    yield from find_binding_needs(applications.idle_error_queues, objects, reasons.UNCLAIMED)
    if not objects.reports_rebinding:
        targets = _find_direct_targets(user, applications)
        own = [("queue", name) for name in seen.consumed | applications.names_by_reader[user]]
        exchanges = {source for queue in own for source in objects.sources.get(queue, ())} | seen.published
        exchanges |= {objects.fallbacks[queue] for queue in own if queue in objects.fallbacks}
        unread = {one for one in _follow_routes(idle_exchanges, objects) if not applications.readers.get(one[1])}
        destinations = _follow_routes(exchanges, objects)
        if applications.self_declared_queues[user]:
            # If two consumers declared the same topology, the first one to start would have created both queues.
            destinations -= {("queue", name) for names in applications.self_declared_queues.values() for name in names}
            destinations |= _follow_routes(seen.published, objects)
        destinations |= unread | {("queue", name) for name in targets}
        yield from find_binding_needs(destinations, objects, reasons.REBINDING)
    elif any(library.sends_only_to_peers and not library.binds_targets for library in applications.libraries[user]):
        yield from list_name_needs((CONFIGURE,), reasons.TARGET, _find_direct_targets(user, applications))


def may_declare_any_queue(user: str, applications: Applications) -> bool:
    """Return whether a user publishes straight to queues, and its library doesn't reveal which ones."""
    seen = applications.activity[user]
    is_known = len(seen.products) <= 1 and any(one.sends_only_to_peers for one in applications.libraries[user])
    return DEFAULT_EXCHANGE in seen.published and not is_known


def find_passive_targets(user: str, applications: Applications) -> set[str]:
    """Return the queues that a user's messages can reach, and whose depth the user may therefore check."""
    seen, objects = applications.activity[user], applications.objects
    if not seen.saw_traffic or may_declare_any_queue(user, applications):
        return set(objects.queues - objects.temporary)
    return {name for kind, name in _follow_routes(seen.published, objects) if kind == "queue"}


def _find_direct_targets(user: str, applications: Applications) -> set[str]:
    """Return the other applications' queues that a user may send to through the default exchange."""
    seen, libraries = applications.activity[user], applications.libraries
    if DEFAULT_EXCHANGE not in seen.published:
        return set()
    is_unknown = may_declare_any_queue(user, applications)
    peers = (
        other
        for other, activity in applications.activity.items()
        if libraries[user].keys() & libraries[other].keys()
        or (is_unknown and (not libraries[other] or seen.products & activity.products))
    )
    return {name for other in peers for name in applications.names_by_reader[other]} & applications.objects.queues


def _follow_routes(exchanges: Iterable[str], objects: VhostObjects) -> set[Resource]:
    """Return the lasting queues and exchanges that these exchanges route to, directly or not."""
    pending, reached = list(exchanges), set[Resource]()
    while pending:
        exchange = pending.pop()
        destinations = set(objects.destinations.get(exchange, ()))
        if alternate := objects.fallbacks.get(("exchange", exchange)):
            destinations.add(("exchange", alternate))
        new = {one for one in destinations - reached if one[1] not in objects.temporary}
        reached |= new
        pending += (name for kind, name in new if kind == "exchange")
    return reached
