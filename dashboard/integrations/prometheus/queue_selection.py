"""Selects the queues to export to Prometheus, based on the scrape's query string, such as `?queue=orders.*`."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import translate
from functools import cache

from django.http import QueryDict

from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind


@dataclass(frozen=True, slots=True)
class QueueSelection:
    """A queue's broker, vhost and name must each match one of their wildcard patterns, unless there are none."""

    brokers: tuple[str, ...] = ()
    vhosts: tuple[str, ...] = ()
    queues: tuple[str, ...] = ()

    @classmethod
    def from_query(cls, query: QueryDict) -> QueueSelection:
        return cls(*(tuple(query.getlist(name)) for name in ("broker", "vhost", "queue")))

    def __bool__(self) -> bool:
        return bool(self.brokers or self.vhosts or self.queues)

    def find_matching_row_indexes(self, broker: str, snapshot: LatestSnapshot) -> list[int]:
        """Sort the rows by vhost and name, so that the same queues are kept each time the caller truncates the list."""
        if not self or not _compile_patterns(self.brokers)(broker):
            return []
        in_vhost, has_name = cache(_compile_patterns(self.vhosts)), _compile_patterns(self.queues)
        queues = enumerate(snapshot.table(Kind.QUEUE).objects)
        found = [(one.vhost, one.name, row) for row, one in queues if in_vhost(one.vhost) and has_name(one.name)]
        return [row for _, _, row in sorted(found)]


def _compile_patterns(patterns: tuple[str, ...]) -> Callable[[str], object]:
    # Only * and ? are wildcards. Brackets are common in generated queue names.
    return re.compile("|".join(translate(pattern.replace("[", "[[]")) for pattern in patterns)).match
