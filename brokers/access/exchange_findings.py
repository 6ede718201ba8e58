"""Finds the users who can delete exchanges that only other applications use."""

from collections import defaultdict
from collections.abc import Iterator
from functools import cache, partial
from typing import Final

from brokers.access.queue_facts import QueueFacts
from brokers.core.severity import Severity
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.libraries.client_names import list_name_prefixes
from brokers.rabbitmq.permissions.findings import AccessFinding, format_name_list
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.permissions.reach import NameSet

OTHER_EXCHANGES: Final = "other_exchanges"


def iter_exchange_findings(access: AccessIndex, facts: QueueFacts) -> Iterator[AccessFinding]:
    """Yield at most one finding per user and vhost.

    It is a notice, because RabbitMQ doesn't report redeclarations, and an error path may publish very rarely.
    """
    users = _find_exchange_users(access, facts)
    names = {vhost: NameSet(exchanges, access.engine) for vhost, exchanges in users.items()}
    for row in access.rows.values():
        if row.vhost not in users or not row.configure or row.user == facts.management_user:
            continue
        matched = names[row.vhost].find_reach(row.configure).matched
        if deletable := sorted(name for name in matched if row.user not in users[row.vhost][name]):
            says = (
                f"{row.user} can delete {format_count_with_noun(len(deletable), 'exchange')} in {row.vhost} that only "
                f"other applications were seen using: {format_name_list(deletable)}."
            )
            if writable := len(names[row.vhost].find_reach(row.write).matched.intersection(deletable)):
                which = (
                    "it" if len(deletable) == 1 else "them" if writable == len(deletable) else f"{writable:,} of them"
                )
                says += f" The user can also publish to {which}."
            patterns = row.configure, row.write, row.read
            yield AccessFinding(OTHER_EXCHANGES, Severity.NOTICE, says, row.user, row.vhost, patterns=patterns)


def _find_exchange_users(access: AccessIndex, facts: QueueFacts) -> dict[str, dict[str, set[str]]]:
    """Return the users of each exchange that has any, by vhost.

    These are the users that were seen using the exchange, the owners of the queues that are bound to it, and the user
    or the owners of the queue that it is named after.
    """
    users = defaultdict[str, dict[str, set[str]]](dict)
    find_owners = cache(facts.find_owners)
    for vhost, name in access.exchanges:
        # Until publishers are known, each of them would look like an outsider.
        if vhost not in facts.vhosts_with_publishers or name.startswith(("amq.", "warren.")):
            continue
        owners = map(partial(find_owners, vhost), (name, *access.destinations.get((vhost, name), ())))
        if found := set(facts.exchange_users.get((vhost, name), ())).union(*owners):
            users[vhost][name] = found.union(list_name_prefixes(name))
    return users
