"""Finds the permissions that an application needs, judging by its usage, its queues and its library."""

import re
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from brokers.access.suggestions import reasons
from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.evidence import ObservedOperation
from brokers.access.suggestions.namespaces import find_namespace_needs
from brokers.access.suggestions.patterns import filter_by_prefix, get_literal_prefix
from brokers.access.suggestions.reasons import Need, Reason, list_name_needs
from brokers.access.suggestions.vhost_objects import Resource, VhostObjects
from brokers.rabbitmq.libraries.access import ALL, PUBLISH
from brokers.rabbitmq.permissions.decision import CONFIGURE, READ, WRITE
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE


def find_needs(user: str, applications: Applications) -> Iterator[Need]:
    """Yield a user's needs. If several cover a name, the first one gives the reason."""
    seen, objects = applications.activity[user], applications.objects
    pinned = find_pinned_patterns(user, applications)
    uses = [
        replace(use, pattern="") if use.pattern in pinned else use for use in _widen_to_families(user, applications)
    ]
    yield from find_namespace_needs(user, uses, applications)
    for library, needs in applications.libraries[user].items():
        for need in needs:
            yield Need(need.permissions, Reason("expected", f"{library.name}: {need.purpose}"), pattern=need.pattern)
    for use in sorted(uses, key=lambda use: (not use.is_read, use.operation != "publish")):
        yield _build_observed_need(use, objects)
    for operation, name in seen.refused:
        # This applies only if the current permissions allow the name again, as they do after Undo.
        yield Need(PUBLISH if operation == "basic.publish" else ALL, reasons.REFUSED, name)
    own = applications.names_by_reader[user]
    yield from list_name_needs(ALL, reasons.COMPANION, own)
    queues = [("queue", name) for name in seen.consumed | (own & objects.queues)]
    yield from find_binding_needs(queues, objects, reasons.BINDING)
    yield from _find_dead_letter_needs({*queues, *((use.kind, use.name) for use in seen.uses)}, objects)
    if seen.consumed:
        sources = {source for queue in queues for source in objects.sources.get(queue, ())}
        yield from list_name_needs((WRITE,), reasons.RETRY, {DEFAULT_EXCHANGE, *sources})


def find_pinned_patterns(user: str, applications: Applications) -> set[str]:
    """Return the guessed hostname patterns that can't be used, because they match another application's queue."""
    objects = applications.objects
    return {
        pattern
        for pattern in {use.pattern for use in _widen_to_families(user, applications) if use.is_guess}
        if any(
            name not in objects.temporary_by_declaration
            and user not in (applications.owners.find_owners(name) or {user})
            for name in filter(
                re.compile(pattern).fullmatch, filter_by_prefix(objects.names, get_literal_prefix(pattern))
            )
        )
    }


def find_binding_needs(destinations: Iterable[Resource], objects: VhostObjects, reason: Reason) -> Iterator[Need]:
    """Yield what a client needs to declare objects with their bindings, including those between upstream exchanges."""
    pending, visited = set(destinations), set[str]()
    while pending:
        yield from (Need(PUBLISH if one in objects.sources else (CONFIGURE,), reason, one[1]) for one in pending)
        sources = {name for one in pending for name in objects.sources.get(one, ())} - visited
        yield from list_name_needs((CONFIGURE, READ), reason, sources)
        visited |= sources
        pending = {("exchange", name) for name in sources}


def _widen_to_families(user: str, applications: Applications) -> Iterator[ObservedOperation]:
    for use in applications.activity[user].uses:
        is_free = use.family and not applications.is_family_shared(user, use)
        yield replace(use, pattern=use.family, is_guess=False) if is_free else use


def _build_observed_need(use: ObservedOperation, objects: VhostObjects) -> Need:
    # Clients redeclare what they use, and RabbitMQ doesn't report redeclarations.
    permissions: tuple[str, ...] = (CONFIGURE, use.permission)
    if use.is_read or (use.operation == "declare" and use.name not in objects.non_temporary_object_names):
        # A temporary object can be gone before its traffic is sampled.
        permissions = ALL
    elif use.operation == "declare" and use.kind == "exchange":
        permissions = PUBLISH
    if use.pattern:
        return Need(permissions, reasons.GENERATED, use.name, use.pattern)
    reason = reasons.CONSUMED if use.is_read else reasons.PUBLISHED if use.operation == "publish" else reasons.DECLARED
    return Need(permissions, reason, use.name)


def _find_dead_letter_needs(resources: set[Resource], objects: VhostObjects) -> Iterator[Need]:
    """Creating an object with a dead-letter or alternate exchange requires read on it, and write on that exchange."""
    sources = {("exchange", name) for resource in resources for name in objects.sources.get(resource, ())}
    for resource in resources | sources:
        if exchange := objects.fallbacks.get(resource):
            yield Need((READ,), reasons.DEAD_LETTER, resource[1])
            yield Need(PUBLISH, reasons.DEAD_LETTER, exchange)
            if exchange == DEFAULT_EXCHANGE and (queue := objects.dead_letter_keys.get(resource)):
                yield Need((CONFIGURE,), reasons.DEAD_LETTER, queue)
