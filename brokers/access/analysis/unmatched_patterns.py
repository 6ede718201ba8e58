"""Finds the permission patterns that match nothing in their vhost, whatever the reason."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Final

from brokers.access.analysis.expression_matches import NameMatcher
from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import PERMISSIONS, MatchLevel, classify_permission_regex
from brokers.access.plans.effects import BUILT_IN
from brokers.core.severity import Severity
from brokers.rabbitmq.permissions.findings import AccessFinding, quote_regex_for_display
from brokers.registry.models import BrokerObject

MATCHES_NOTHING: Final = "matches_nothing"
# A denial such as `^$`, `(?!)` or `a^` names nothing.
_DENIAL: Final = re.compile(r"(?:[\^$()|?!:.*\[\]]|\\[AZzBbsS]|\{0\})*|\w\^|\$\w")
# The names that RabbitMQ itself creates, or that exist without a declaration.
_IMPLICIT: Final = (
    *BUILT_IN,
    "amq.gen-JzTY20BRgKO-HjmUJj0wLg",
    "amq.rabbitmq.reply-to",
    "amq.rabbitmq.event",
    "amq.rabbitmq.log",
    "amq.rabbitmq.trace",
)


def find_unmatched_patterns(index: PermissionIndex, others: Iterable[AccessFinding]) -> Iterator[AccessFinding]:
    """Yield a notice for each such pattern that none of the `others` is about."""
    broker, engine = index.broker, index.access.engine
    if broker is None and not index.access.queues:
        return
    # Warren's own queues exist only while it needs them.
    own_users = {broker.username, broker.acting_username} if broker else set()
    reported = {(one.user, one.vhost, one.permission, one.expression) for one in others}

    @cache
    def load_temporary_names() -> dict[str, NameMatcher]:
        """The definitions omit temporary queues and exchanges."""
        names = defaultdict(list)
        rows = BrokerObject.objects.filter(broker=broker, kind__in=("queue", "exchange"), gone_ms=None)
        for vhost, name in rows.values_list("vhost", "name").iterator() if broker else ():
            names[vhost].append(name)
        return {vhost: NameMatcher(found) for vhost, found in names.items()}

    def may_match(names: NameMatcher | None, text: str) -> bool:
        return names is not None and (names.count_matches(text, engine) > 0 or text in names.given_up)

    implicit = NameMatcher(_IMPLICIT)
    for (user, vhost), row in index.access.rows.items():
        for permission in PERMISSIONS:
            text = getattr(row, permission)
            if user in own_users or classify_permission_regex(text, engine) is not MatchLevel.SOME:
                continue
            if any(may_match(names, text) for names in (index.queues.get(vhost), index.exchanges.get(vhost), implicit)):
                continue
            is_explained = (user, vhost, permission, text) in reported or _DENIAL.fullmatch(text)
            if not is_explained and not may_match(load_temporary_names().get(vhost), text):
                says = f"{user} in {vhost}: {permission} {quote_regex_for_display(text)} matches no queue or exchange."
                yield AccessFinding(MATCHES_NOTHING, Severity.NOTICE, says, user, vhost, permission, text)
