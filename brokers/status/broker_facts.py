"""The current state of a broker: how polling is going, and what the last poll found."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar

from brokers.jobs.periodic.parts import PartRun
from brokers.metrics.series.early_depths import merge_early_depths
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.polling.fetching.capability_cache import (
    CachedCapabilities,
    decode_capabilities,
    describe_prometheus_problems,
)
from brokers.polling.state import BrokerState, Condition, get_broker_state, is_data_expired
from brokers.rabbitmq.identity import Identity
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, get_unreachable_status
from brokers.status.dead_letters import DeadLetters
from brokers.status.duplicate_clusters import Cluster
from brokers.status.nodes import NodeHealth
from brokers.status.summary import VhostHealth, summarize_snapshot

STATE_PART = "Broker state"
SNAPSHOT_PART = "Latest metrics"


@dataclass(frozen=True, slots=True)
class BrokerFacts:
    """A broker's current state, regardless of who is asking."""

    # Whether `snapshot` includes the depths of a poll that hasn't finished.
    includes_early_depths: ClassVar[bool] = False

    id: int
    name: str
    condition: Condition
    production: bool = False
    username: str = ""
    # The URL of RabbitMQ's management UI.
    official_url: str = ""
    hosting_provider: str = ""
    cadence_s: float = 5
    at_ms: int | None = None
    failing_since_ms: int | None = None
    failures: int = 0
    # No poll has finished for so long that the metrics are out of date, even if the broker is reachable.
    outdated: bool = False
    # Warren's disk is too full to store poll results.
    no_room: bool = False
    # The broker responds, but its queues can't be read.
    lacks_queues: bool = False
    # Why there is no new data, and how to fix that.
    reason_detail: str = ""
    remedy: str = ""
    version: str = ""
    erlang: str = ""
    nodes: tuple[NodeHealth, ...] = ()
    vhosts: tuple[VhostHealth, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    totals: Mapping[str, float] = field(default_factory=dict)
    # The cluster's identity, used to detect a cluster that was added twice. None if unknown.
    cluster: Cluster | None = None
    # The reason why each unavailable metric is missing, keyed by metric name.
    unknown: Mapping[str, str] = field(default_factory=dict)
    # The labels of the steps whose results are missing.
    failed_parts: frozenset[str] = frozenset()
    snapshot: LatestSnapshot | None = None

    @property
    def has_fresh_data(self) -> bool:
        return self.condition in {Condition.LIVE, Condition.LATE} and not self.outdated

    @property
    def is_polling_behind(self) -> bool:
        """Whether polling is late, failing or paused, so that pages should show the age of the data."""
        return self.condition in {Condition.UNREACHABLE, Condition.LATE, Condition.PAUSED}

    @property
    def running_node_count(self) -> int:
        return sum(node.running == 1 for node in self.nodes)

    def describe_poll_failure(self) -> str:
        """Explain why the broker has no new data and how to fix it."""
        return " ".join(part for part in (self.reason_detail, self.remedy) if part)


def load_broker_facts[F: BrokerFacts](
    shape: type[F], broker: Broker, now_ms: int, reword: Callable[[BrokerState], BrokerState] = lambda state: state
) -> F:
    """Return a broker's state. Load the broker with `select_related("poll_state")` to save a query."""
    run = PartRun(broker.id)
    bare = run.call(
        STATE_PART, lambda: _read_poll_state(shape, broker, reword(get_broker_state(broker, now_ms))), default=None
    )
    if bare is None:
        return shape(broker.id, broker.name, Condition.LATE, outdated=True, failed_parts=run.failed)
    whole = run.call(SNAPSHOT_PART, lambda: _add_snapshot(bare, broker, now_ms), default=None)
    return whole or replace(bare, failed_parts=run.failed)


def find_unreachable_address(broker: Broker, nodes: Iterable[NodeHealth]) -> UnreachableAddress | None:
    """Return why the management URL is unreachable, unless it works or its node is known to be down."""
    away = get_unreachable_status(broker)
    return None if away is None or any(node.name == away.node and node.running == 0 for node in nodes) else away


def explain_unusable_prometheus(broker: Broker) -> str:
    """Return why the Prometheus endpoint is unusable and how to fix it, or "" if it works or there is none."""
    capabilities = _decode_capabilities(broker)
    return describe_prometheus_problems(capabilities) if capabilities else ""


def _decode_capabilities(broker: Broker) -> CachedCapabilities | None:
    poll = getattr(broker, "poll_state", None)
    return decode_capabilities(poll.capabilities) if poll else None


def _read_poll_state[F: BrokerFacts](shape: type[F], broker: Broker, state: BrokerState) -> F:
    poll = getattr(broker, "poll_state", None)
    return shape(
        id=broker.id,
        name=broker.name,
        condition=state.condition,
        production=broker.production,
        username=broker.username,
        official_url=broker.management_url,
        hosting_provider=broker.hosting_provider,
        cadence_s=(max(poll.cadence_ms, broker.cadence_s * 1000) / 1000) if poll else broker.cadence_s,
        failing_since_ms=state.since_ms,
        failures=poll.failures if poll else 0,
        no_room=state.no_room,
        lacks_queues=state.lacks_queues,
        reason_detail=state.reason,
        remedy=state.remedy,
        unknown=dict(poll.unknown) if poll else {},
    )


def _add_snapshot[F: BrokerFacts](bare: F, broker: Broker, now_ms: int) -> F:
    snapshot = get_latest_snapshot(broker.id)
    if snapshot is None:
        return bare
    if bare.includes_early_depths and (poll := getattr(broker, "poll_state", None)):
        snapshot = merge_early_depths(snapshot, poll.early_depths_ms, poll.early_depths)
    summary = summarize_snapshot(snapshot)
    capabilities = _decode_capabilities(broker)
    return replace(
        bare,
        at_ms=snapshot.at_ms,
        outdated=bare.condition is Condition.LATE and is_data_expired(broker, snapshot.at_ms, now_ms),
        # Fall back to the version of the node that responded.
        version=_format_versions(node.rabbitmq_version for node in summary.nodes)
        or (capabilities.version if capabilities else ""),
        erlang=_format_versions(node.erlang_version for node in summary.nodes),
        nodes=summary.nodes,
        vhosts=summary.vhosts,
        dead_letters=summary.dead_letters,
        totals=summary.totals,
        cluster=_identify_cluster(capabilities, snapshot.at_ms, summary.nodes),
        failed_parts=summary.failed,
        snapshot=snapshot,
    )


def _identify_cluster(
    capabilities: CachedCapabilities | None, at_ms: int, nodes: Iterable[NodeHealth]
) -> Cluster | None:
    if capabilities is None:
        return None
    started = {node.name: at_ms - node.uptime * 1000 for node in nodes}
    return Cluster(Identity(capabilities.home, capabilities.cluster), started)


def _format_versions(versions: Iterable[str | None]) -> str:
    return " and ".join(sorted({version for version in versions if version}))
