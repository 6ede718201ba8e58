"""Describes in words what a user's permissions allow on a vhost's existing queues and exchanges."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import list_matching_built_in_exchanges
from brokers.core.text.wording import format_quantity, format_truncated_list, join_as_english_list
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE
from brokers.rabbitmq.permissions.reach import NameSet, matches_every_name

_VERBS: Final = (
    ("queue", "read", ("read", "purge")),
    ("queue", "configure", ("delete",)),
    ("exchange", "write", ("publish to",)),
    ("exchange", "read", ("bind to",)),
    ("exchange", "configure", ("delete",)),
)
_EXAMPLES: Final = 3
_EXAMPLE_CHARACTERS: Final = 50
# A kind of object and their names, or None for all of them.
_Objects = tuple[str, frozenset[str] | None]


class VhostAbilities:
    """Matches permissions against the objects of one vhost."""

    def __init__(self, index: PermissionIndex, vhost: str, non_durable_queues: Sequence[str]) -> None:
        self._access, self._vhost = index.access, vhost
        engine, queues = index.access.engine, (*index.access.queues.get(vhost, ()), *non_durable_queues)
        self._names = {
            "queue": NameSet((name for name in queues if not is_own_queue(name)), engine),
            "exchange": NameSet(index.exchanges[vhost].all if vhost in index.exchanges else (), engine),
        }

    def describe(self, user: str, permissions: Mapping[str, str] | None) -> tuple[str, ...]:
        """Return sentences that say what the user can do. `permissions` is None if the user has none in the vhost."""
        details = ["Can’t connect to this vhost."] if permissions is None else self._describe_patterns(permissions)
        if permissions and (topics := self._access.topics.get((user, self._vhost))):
            details.append(f"Topic permissions apply to {format_quantity(len(topics), 'exchange')}.")
        tags = self._access.users[user].tag_list if user in self._access.users else ()
        if "administrator" in tags:
            details.append("As a RabbitMQ administrator, can grant itself any permission.")
        elif permissions and "policymaker" in tags:
            details.append("Can set policies, which can drop any queue’s messages.")
        return tuple(details)

    def list_every_queue_verbs(self, permissions: Mapping[str, str] | None) -> tuple[str, ...]:
        return tuple(self._match_patterns(permissions)[0].get(("queue", None), ())) if permissions else ()

    def _match_patterns(self, permissions: Mapping[str, str]) -> tuple[dict[_Objects, list[str]], bool]:
        """Return the verbs for each set of objects, and whether a pattern couldn't be evaluated for every name."""
        engine, is_partial = self._access.engine, False
        verbs_by_objects = defaultdict[_Objects, list[str]](list)
        for kind, permission, verbs in _VERBS:
            if matches_every_name(pattern := permissions[permission], engine):
                verbs_by_objects[kind, None] += verbs
                continue
            names, undecided = self._names[kind].find_reach(pattern)
            is_partial |= bool(undecided)
            if kind == "exchange" and permission != "configure":
                names = names.union(list_matching_built_in_exchanges(pattern, engine))
            if names:
                verbs_by_objects[kind, names] += verbs
        return verbs_by_objects, is_partial

    def _describe_patterns(self, permissions: Mapping[str, str]) -> list[str]:
        verbs_by_objects, is_partial = self._match_patterns(permissions)
        details = [
            f"Can {join_as_english_list(verbs)} {_describe_objects(*objects, verbs)}."
            for objects, verbs in verbs_by_objects.items()
        ]
        if match_expression(permissions["write"], DEFAULT_EXCHANGE, self._access.engine).matches:
            details.append("Can publish to any queue.")
        if is_partial:
            details.append("May have more access: Warren couldn’t evaluate a pattern for every name.")
        return details or ["Can connect, but can’t read, publish to or delete any existing queue or exchange."]


def _describe_objects(kind: str, names: frozenset[str] | None, verbs: Sequence[str]) -> str:
    if names is None:
        return f"every {kind}"
    if kind == "exchange" and "publish to" not in verbs:
        return format_quantity(len(names), kind)
    examples = sorted(names, key=lambda name: (len(name), name))[:_EXAMPLES]
    while len(examples) > 1 and sum(map(len, examples)) > _EXAMPLE_CHARACTERS:
        examples.pop()
    return f"{format_quantity(len(names), kind)} ({format_truncated_list(examples, len(names))})"
