"""Collects the Publishers page's rows from the brokers and vhosts that a user may see."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from brokers.registry.models import Broker
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.on_demand import FetchResult
from dashboard.connections.queries.publishers.clients import PublisherRow, list_publishers
from dashboard.connections.queries.publishers.exchanges import PUBLISH_FAILURES, PublishFailure
from dashboard.connections.queries.reading import CONNECTED


@dataclass(slots=True)
class PublishersPage:
    """The page's two tables, worst first. `errors` says which brokers are missing from them."""

    failures: list[tuple[VisibleBrokerState, PublishFailure]] = field(default_factory=list)
    clients: list[PublisherRow] = field(default_factory=list)
    errors: dict[int, str] = field(default_factory=dict)
    # The names of the brokers on which an alarm is blocking publishers.
    alarms: list[str] = field(default_factory=list)
    # When the oldest channel list was read.
    read_ms: int | None = None

    @property
    def blocked(self) -> list[PublisherRow]:
        return [row for row in self.clients if row.is_blocked]


def fetch_publishers_page(all_facts: Sequence[VisibleBrokerState], vhost: str) -> PublishersPage:
    """Return the failing exchanges and the publishing clients, optionally for one vhost."""
    brokers = list(Broker.objects.filter(pk__in=[facts.id for facts in all_facts if facts.has_fresh_data]))
    connections, failures = CONNECTED.fetch_latest_results(brokers), PUBLISH_FAILURES.fetch_latest_results(brokers)
    page = PublishersPage(read_ms=min((one.at_ms for one in connections.values() if one), default=None))
    for facts in all_facts:
        vhosts = {entry.name for entry in facts.vhosts if vhost in {"", entry.name}}
        if connected := connections.get(facts.id):
            page.clients += list_publishers(facts, connected, vhosts)
        if failed := failures.get(facts.id):
            page.failures += [(facts, failure) for failure in failed.failures if failure.vhost in vhosts]
        if vhosts and facts.is_blocking_publishers:
            page.alarms.append(facts.name)
        if error := _describe_error(facts, connected) or _describe_error(facts, failed):
            page.errors[facts.id] = error
    page.clients.sort(key=lambda row: row.sort_key)
    page.failures.sort(key=lambda pair: -math.inf if math.isnan(pair[1].rate) else -pair[1].rate)
    return page


def _describe_error(facts: VisibleBrokerState, reading: FetchResult | None) -> str:
    if not facts.has_fresh_data:
        return f"There is no current data from {facts.name}."
    if reading is None:
        return f"{facts.name} has not responded yet."
    if not reading.problem:
        return ""
    return f"The data from {facts.name} is incomplete. {reading.problem if facts.sees_all_vhosts else ''}".strip()
