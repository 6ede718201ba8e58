"""Works out which application each queue belongs to. An application is a RabbitMQ user."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.rabbitmq.libraries.client_names import list_name_prefixes, remove_pod_suffix
from brokers.rabbitmq.libraries.generated_names import (
    NameOrigin,
    build_family_regex,
    build_regex_for_generated_name,
    find_name_origin,
)
from brokers.registry.models import Broker

# Words that mark a queue or exchange for failed or delayed messages.
FAILURE_WORDS: Final = "dlq|dlx|DLQ|DLX|DQ|XQ|dead|delay|error|fail|parking|retry|skipped|wait"
_FAILURE_WORD: Final = re.compile(FAILURE_WORDS)
_FAILURE_PREFIX: Final = re.compile(rf"(?:{FAILURE_WORDS})[a-z]*[._:/-]")
_CREATING: Final = (UsageOperation.DECLARE, UsageOperation.BIND_TO)
_OPERATIONS: Final = (UsageOperation.CONSUME, UsageOperation.GET, *_CREATING)


@dataclass(init=False)
class QueueOwners:
    """The owners of one vhost's queues, from (user, operation, queue name or family regex) observations."""

    _by_name: dict[tuple[str, str], set[str]]
    _by_form: dict[tuple[str, str], set[str]]

    def __init__(self, observations: Iterable[tuple[str, str, str]] = ()) -> None:
        self._by_name = {}
        self._by_form = {}
        for user, operation, name in observations:
            self._by_name.setdefault((operation, name), set()).add(user)
            self._by_form.setdefault((operation, _normalize(name)), set()).add(user)

    def find_owners(self, queue: str) -> frozenset[str]:
        """Return a queue's readers, or else the users who declared or bound it. The result is empty if unknown."""
        return self.find_readers(queue) or self._find_creators(queue)

    def find_readers(self, queue: str) -> frozenset[str]:
        """Return the users who read a queue, or else those who read the queue that it is named after.

        Fetching a message from another application's queue or dead-letter queue doesn't make a user its owner.
        """
        if consumers := self._find_users(UsageOperation.CONSUME, queue):
            return consumers
        pollers, creators = self._find_users(UsageOperation.GET, queue), self._find_creators(queue)
        parents = list_name_prefixes(queue)[-2::-1]
        if prefix := _FAILURE_PREFIX.match(queue):
            parents.append(queue[prefix.end() :])
        for parent in parents:
            if users := self._find_users(UsageOperation.CONSUME, parent) or self._find_users(
                UsageOperation.GET, parent
            ):
                holds_failures = prefix or _FAILURE_WORD.search(queue, len(parent))
                return users if holds_failures or not (pollers or (creators and not creators & users)) else pollers
        return pollers

    def _find_creators(self, queue: str) -> frozenset[str]:
        return frozenset().union(*(self._find_users(operation, queue) for operation in _CREATING))

    def _find_users(self, operation: str, queue: str) -> frozenset[str]:
        if users := self._by_name.get((operation, queue)):
            return frozenset(users)
        # A generated name identifies a user only if nobody else generates names of that form.
        users = self._by_form.get((operation, _normalize(queue)), set())
        if not users and find_name_origin(queue) >= NameOrigin.RANDOM:
            users = self._by_name.get((operation, build_family_regex(queue)), set())
        return frozenset(users if len(users) == 1 else ())


def load_queue_owners(broker: Broker, since_ms: int, ignored_users: Collection[str]) -> dict[str, QueueOwners]:
    """Return the queue owners of each vhost that has recorded usage. Pass Warren's own users as `ignored_users`."""
    rows = Observation.objects.filter(broker=broker, operation__in=_OPERATIONS, kind="queue", last_ms__gte=since_ms)
    by_vhost = defaultdict[str, list[tuple[str, str, str]]](list)
    for vhost, user, operation, name, pattern in rows.values_list("vhost", "user", "operation", "name", "pattern"):
        if user not in ignored_users:
            by_vhost[vhost].extend((user, operation, text) for text in (name, pattern) if text)
    return {vhost: QueueOwners(observations) for vhost, observations in by_vhost.items()}


def _normalize(name: str) -> str:
    return build_regex_for_generated_name(name := remove_pod_suffix(name)) or name
