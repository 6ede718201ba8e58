"""Works out which application uses which of a vhost's objects. An application is a RabbitMQ user."""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property

from brokers.access.suggestions.evidence import ObservedActivity, ObservedOperation
from brokers.access.suggestions.patterns import filter_by_prefix, get_literal_prefix, list_example_names
from brokers.access.suggestions.vhost_objects import Resource, VhostObjects
from brokers.access.usage.owners import FAILURE_WORDS, QueueOwners
from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import Library
from brokers.rabbitmq.libraries.catalog import LIBRARIES
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow


class Applications:
    """The applications of one vhost. `activity` is keyed by user, and must not include Warren's own users."""

    def __init__(
        self, objects: VhostObjects, activity: Mapping[str, ObservedActivity], rows: Iterable[PermissionRow] = ()
    ) -> None:
        self._rows = {row.user: row for row in rows}
        self.objects, self.activity = objects, activity
        uses = [(user, use) for user, seen in activity.items() for use in seen.uses]
        self.owners = QueueOwners((user, use.operation, use.name) for user, use in uses if use.kind == "queue")
        # Who reads each queue, or the queue that an object is named after.
        self.readers = {name: self.owners.find_readers(name) for name in objects.names}
        self.publishers: dict[str, set[str]] = {}
        for user, use in uses:
            if use.operation == "publish":
                self.publishers.setdefault(use.name, set()).add(user)
        self.libraries = {user: _find_libraries(seen, objects) for user, seen in activity.items()}

    @cached_property
    def names_by_reader(self) -> Mapping[str, set[str]]:
        """The lasting queues and exchanges that belong to each user."""
        names = defaultdict[str, set[str]](set)
        for name in self.objects.non_temporary_object_names:
            for user in self.readers[name]:
                names[user].add(name)
        return names

    @cached_property
    def _reserved(self) -> frozenset[str]:
        """The objects of RabbitMQ, Warren and the applications' libraries."""
        patterns = {need.pattern for found in self.libraries.values() for needs in found.values() for need in needs}
        matches = re.compile("|".join([r"warren\..*", r"amq\.(default|rabbitmq\..*)", *patterns])).fullmatch
        return frozenset(filter(matches, self.objects.names))

    @cached_property
    def unclaimed(self) -> frozenset[str]:
        """The lasting queues and exchanges that no application reads, publishes to or needs for its library."""
        dead_letter_exchanges = {name for (_, queue), name in self.objects.fallbacks.items() if self.readers.get(queue)}
        names = (
            self.objects.non_temporary_object_names - self.publishers.keys() - dead_letter_exchanges - self._reserved
        )
        return frozenset(
            name
            for name in names
            if not self.readers[name] and (not name.startswith("amq.") or name in self.objects.destinations)
        )

    @cached_property
    def idle_error_queues(self) -> list[Resource]:
        """The queues that nobody was seen using or binding, on unused routes whose names suggest error handling."""
        objects = self.objects
        exchanges = (self.unclaimed & objects.exchanges) - objects.policy_exchanges - objects.published
        bound = {
            one
            for name in exchanges
            for one in objects.destinations.get(name, ())
            if re.search(FAILURE_WORDS, f"{name} {one[1]}")
        }
        return [one for one in bound if one[1] in self.unclaimed and not self.owners.find_owners(one[1])]

    @cached_property
    def self_declared_queues(self) -> Mapping[str, set[str]]:
        """The queues that each user was seen both creating and reading."""
        return {
            user: {use.name for use in seen.uses if (use.operation, use.kind) == ("declare", "queue")}
            & self.names_by_reader[user]
            for user, seen in self.activity.items()
        }

    def is_family_shared(self, user: str, use: ObservedOperation) -> bool:
        """Return whether allowing an operation's whole family would add an object that isn't the user's."""
        candidates = filter_by_prefix(self._protected_names, get_literal_prefix(use.family))
        return any(user not in self.owners.find_owners(name) for name in use.list_names_added_by_family(candidates))

    @cached_property
    def _protected_names(self) -> list[str]:
        """The lasting objects, and all queues that have an owner, even if they don't exist at the moment."""
        used = {use.name for seen in self.activity.values() for use in seen.uses if use.kind == "queue"}
        return sorted(self.objects.non_temporary_object_names.union(filter(self.owners.find_owners, used)))

    def find_unclaimed_queues(self, user: str) -> frozenset[str]:
        """Return the unclaimed queues without bindings, except those that were granted by name to another user only."""
        row = self._rows.get(user)
        own = list_example_names(row.configure) if row else frozenset()
        return self._unbound_queues - (self._granted_queues - own)

    @cached_property
    def _unbound_queues(self) -> frozenset[str]:
        return frozenset(
            one for one in self.unclaimed & self.objects.queues if ("queue", one) not in self.objects.sources
        )

    @cached_property
    def _granted_queues(self) -> frozenset[str]:
        patterns = {row.read for row in self._rows.values()}
        return self._unbound_queues & {name for pattern in patterns for name in list_example_names(pattern)}

    @cached_property
    def idle_entry_exchanges(self) -> frozenset[str]:
        """The exchanges without a known publisher that have the name of a queue, unless a library created the pair."""
        names = (self.objects.exchanges & self.objects.queues) - self.publishers.keys() - self.objects.temporary
        return frozenset(
            name for name in names - self._reserved if not any(self.libraries[user] for user in self.readers[name])
        )


def _find_libraries(seen: ObservedActivity, objects: VhostObjects) -> dict[Library, list[LibraryNeed]]:
    queues, exchanges = ({use.name for use in seen.uses if use.kind == kind} for kind in ("queue", "exchange"))
    direct = {source for queue in queues for source in objects.sources.get(("queue", queue), ())}
    indirect = {source for name in direct for source in objects.sources.get(("exchange", name), ())}
    traits = ClientTraits(seen.products, seen.consumed, queues, (exchanges | direct | indirect) - {DEFAULT_EXCHANGE})
    return {one: needs for one in LIBRARIES if one.list_needs and (needs := list(one.list_needs(traits)))}
