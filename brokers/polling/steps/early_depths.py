"""Publishes a poll's queue depths while its slower metrics are still being fetched."""

from brokers.metrics.series.early_depths import encode_early_depths
from brokers.polling.claims import match_broker
from brokers.polling.fetching.prometheus_recheck import has_start_time_changed
from brokers.polling.models import PollState
from brokers.polling.pacing.plan import PollPlan
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.poll_context import PollContext
from brokers.polling.responses.types import Scrape
from brokers.polling.snapshot.build import build_snapshot
from brokers.polling.snapshot.counter_source import CounterBaseline
from brokers.polling.snapshot.events import decode_polled_broker
from brokers.polling.snapshot.labels import get_label_cache

# Early depths cost every open page a second update, which isn't worth it for a shorter wait.
_SHORT_WAIT_S = 0.2


def choose_patience_s(poll: PollContext, plan: PollPlan) -> float:
    """Return how long the depths wait for the slower metrics. They don't wait if those were slow last time."""
    last = poll.previous_fetch_times
    total_s = sum(last.get_last_fetch(tier).seconds for tier in poll.due - {Tier.DEPTH, Tier.COUNTERS})
    # Nodes are scraped concurrently.
    return 0.0 if total_s > _SHORT_WAIT_S * len(plan.prometheus) else _SHORT_WAIT_S


def publish_early_depths(poll: PollContext, plan: PollPlan, depths: Scrape) -> None:
    """Store the depths for pages to show, unless the poll may still be rejected."""
    broker = poll.broker
    if not _is_cluster_unchanged(broker.poll_state, depths):
        return
    built = build_snapshot(depths, get_label_cache(broker.id), CounterBaseline(), plan.reading)
    claimed = PollState.objects.filter(
        match_broker(broker.id, paused=False, revision=broker.revision), claim=poll.token
    )
    claimed.update(early_depths=encode_early_depths(built.frame), early_depths_ms=depths.at_ms)


def _is_cluster_unchanged(state: PollState, depths: Scrape) -> bool:
    """Return whether the previous poll succeeded, and the same nodes have been running since."""
    before = decode_polled_broker(state.facts)
    if before is None or state.failures or before.other_responders or not depths.nodes:
        return False
    ran = {name for name, node in before.nodes.items() if node.running is not False}
    running = {node.name for node in depths.nodes if node.running is not False}
    return ran == running == set(depths.exposed or ()) and not has_start_time_changed(
        before, depths.nodes, depths.at_ms
    )
