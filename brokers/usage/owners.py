"""Works out which application each queue belongs to. An application is a RabbitMQ user."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Final

from brokers.registry.models import Broker
from brokers.usage.models import Observation
from brokers.usage.names import build_regex_for_generated_name, list_name_prefixes, remove_pod_suffix
from brokers.usage.operations import UsageOperation

# Words that mark a queue or exchange for failed or delayed messages.
FAILURE_WORDS: Final = "dlq|dlx|DLQ|DLX|DQ|XQ|dead|delay|error|fail|parking|retry|skipped|wait"
_FAILURE_PREFIX: Final = re.compile(rf"(?:{FAILURE_WORDS})[a-z]*[._:/-]")
_CREATING: Final = (UsageOperation.DECLARE, UsageOperation.BIND_TO)
_OPERATIONS: Final = (UsageOperation.CONSUME, UsageOperation.GET, *_CREATING)


class QueueOwners:
    """The owners of one vhost's queues, from (user, operation, queue name) observations."""

    def __init__(self, observations: Iterable[tuple[str, str, str]] = ()) -> None:
        self._users: dict[tuple[str, str], set[str]] = {}
        for user, operation, name in observations:
            self._users.setdefault((operation, _normalize(name)), set()).add(user)

    def find_owners(self, queue: str) -> frozenset[str]:
        """Return a queue's readers, or else the users who declared or bound it. The result is empty if unknown."""
        key = _normalize(queue)
        return self.find_readers(queue) or frozenset().union(*(self._users.get((one, key), ()) for one in _CREATING))

    def find_readers(self, queue: str) -> frozenset[str]:
        """Return the users who read a queue, or else those who read the queue that it is named after.

        Consumers take precedence, so fetching a message from another application's queue doesn't make a user its owner.
        """
        names = list_name_prefixes(queue)[::-1]
        if prefix := _FAILURE_PREFIX.match(queue):
            names.append(queue[prefix.end() :])
        for key in map(_normalize, names):
            if users := self._users.get((UsageOperation.CONSUME, key)) or self._users.get((UsageOperation.GET, key)):
                return frozenset(users)
        return frozenset()


def load_queue_owners(broker: Broker, since_ms: int, ignored_users: Collection[str]) -> dict[str, QueueOwners]:
    """Return the queue owners of each vhost that has recorded usage. Pass Warren's own users as `ignored_users`."""
    rows = Observation.objects.filter(broker=broker, operation__in=_OPERATIONS, kind="queue", last_ms__gte=since_ms)
    by_vhost = defaultdict[str, list[tuple[str, str, str]]](list)
    for vhost, user, operation, name in rows.values_list("vhost", "user", "operation", "name"):
        if user not in ignored_users:
            by_vhost[vhost].append((user, operation, name))
    return {vhost: QueueOwners(observations) for vhost, observations in by_vhost.items()}


def _normalize(name: str) -> str:
    return build_regex_for_generated_name(name := remove_pod_suffix(name)) or name
