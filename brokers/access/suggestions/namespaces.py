"""Finds an application's namespaces: the name prefixes under which nothing belongs to another application."""

import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import islice
from typing import Final

from brokers.access.suggestions import reasons
from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.evidence import ObservedOperation
from brokers.access.suggestions.patterns import escape_literal_name, filter_by_prefix, get_literal_prefix
from brokers.access.suggestions.reasons import Need
from brokers.access.usage.owners import FAILURE_WORDS
from brokers.rabbitmq.libraries.access import ALL, PUBLISH
from brokers.rabbitmq.libraries.client_names import SEPARATOR, list_name_prefixes

# The next application is likely to use these prefixes too.
_COMMON_WORD: Final = "amq|app|com|dev|events?|evt|ex?|exchange|org|prod|production|q|queues?|reply|rpc|staging|test|x"
_COMMON_PREFIX: Final = re.compile(rf"(?:(?:{_COMMON_WORD})(?:{SEPARATOR}|\Z))+", re.IGNORECASE)
_FAILURE_SUFFIX: Final = f"{SEPARATOR}({FAILURE_WORDS}).*"
_FAILURE_PREFIX: Final = f"(dead|delay|dlq|dlx|error|failed|retry){SEPARATOR}"
_is_failure_suffix: Final = re.compile(_FAILURE_SUFFIX).fullmatch
_starts_segment: Final = re.compile(rf"{SEPARATOR}|\Z").match


def find_namespace_needs(user: str, uses: Iterable[ObservedOperation], applications: Applications) -> Iterator[Need]:
    """Yield the widest namespace around each queue that a user reads, and each exchange that only it publishes to."""
    library_patterns = [need.pattern for needs in applications.libraries[user].values() for need in needs]
    is_library_name = re.compile("|".join([r"amq\..*", *library_patterns])).fullmatch
    consumed = applications.activity[user].consumed

    @cache
    def is_free(prefix: str) -> bool:
        return _is_free(user, prefix, applications, is_own_queue=prefix in consumed)

    own: set[str] = set()
    for use in uses:
        if use.is_read and not (use.pattern and is_library_name(use.name)):
            if prefix := next(filter(is_free, _list_candidates(use)), ""):
                own.add(_build_pattern(prefix))
                yield Need(ALL, reasons.NAMESPACE, prefix, _build_pattern(prefix))
            elif use.is_guess or not use.pattern:
                own.add(escape_literal_name(use.name))
                yield Need(
                    ALL, reasons.COMPANION, pattern=(use.pattern or escape_literal_name(use.name)) + _FAILURE_SUFFIX
                )
        elif (
            use.operation == "publish" and not is_library_name(use.name) and applications.publishers[use.name] == {user}
        ):
            prefixes = islice(filter(is_free, _list_candidates(use)), 1)
            yield from (Need(PUBLISH, reasons.EXCHANGE_NAMESPACE, one, _build_pattern(one)) for one in prefixes)
    # Hand-written error handling also uses names such as retry.orders and checkout.failed.
    if own and not library_patterns:
        names = f"({'|'.join(sorted(own))})" if len(own) > 1 else min(own)
        yield Need(ALL, reasons.COMPANION, pattern=_FAILURE_PREFIX + names)
    if not consumed and not _COMMON_PREFIX.fullmatch(user) and is_free(user):
        yield Need(ALL, reasons.USERNAME, pattern=_build_pattern(user))


def _build_pattern(prefix: str) -> str:
    return f"{escape_literal_name(prefix)}({SEPARATOR}.*)?"


def _list_candidates(use: ObservedOperation) -> list[str]:
    """Return the prefixes of a name that are the same for every instance, shortest first."""
    prefixes = list_name_prefixes(get_literal_prefix(use.pattern))[:-1] if use.pattern else list_name_prefixes(use.name)
    return [prefix for prefix in prefixes if prefix == use.name or not _COMMON_PREFIX.fullmatch(prefix)]


def _is_free(user: str, prefix: str, applications: Applications, *, is_own_queue: bool) -> bool:
    for name in filter_by_prefix(applications.objects.names, prefix):
        readers = applications.readers[name]
        if user in readers or not _starts_segment(name, len(prefix)):
            continue
        if _is_failure_suffix(name, len(prefix)) and (is_own_queue or not readers):
            continue
        # A queue without a known reader may belong to an application that is stopped.
        if name in applications.objects.queues or readers or user not in applications.publishers.get(name, {user}):
            return False
    return True
