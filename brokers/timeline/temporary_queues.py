"""Counts declared and deleted temporary queues by family, instead of recording each as a change."""

from typing import Final

from brokers.core.clock import DAY_MS
from brokers.core.large_tables import match_unindexed
from brokers.core.nul_characters import VISIBLE_NUL, replace_nul_characters
from brokers.rabbitmq.libraries.generated_names import get_family
from brokers.registry.models import Broker
from brokers.timeline.models import TemporaryQueueSummary
from brokers.timeline.state import State, VhostState

# A family keeps its summary until it has been quiet for this long, which is more than a weekend.
QUIET_MS: Final = 3 * DAY_MS
# For each vhost. Names whose random part isn't recognized would each be a family.
MAX_FAMILIES: Final = 20


def summarize_temporary_queues(broker: Broker, before: State, after: State, now_ms: int) -> None:
    """Add the temporary queues that came or went between two states to the summaries of their families."""
    for vhost in before.keys() & after.keys():
        declared = _list_queues_missing_from(before[vhost], after[vhost])
        deleted = _list_queues_missing_from(after[vhost], before[vhost])
        if declared or deleted:
            _update_summaries(broker, replace_nul_characters(vhost, VISIBLE_NUL), declared, deleted, now_ms)


def _list_queues_missing_from(state: VhostState, other: VhostState) -> set[str]:
    if state.temporary is None or other.temporary is None:
        return set()
    return other.temporary.keys() - state.temporary.keys() - state.objects["queue"].keys()


def _update_summaries(broker: Broker, vhost: str, declared: set[str], deleted: set[str], now_ms: int) -> None:
    recent = TemporaryQueueSummary.objects.filter(
        match_unindexed("broker", broker.pk), vhost=vhost, end_ms__gt=now_ms - QUIET_MS
    )
    summaries = {summary.family: summary for summary in recent}
    changed = set()
    for name in sorted(declared | deleted):
        family = replace_nul_characters(get_family(name), VISIBLE_NUL)
        if family not in summaries and len(summaries) >= MAX_FAMILIES:
            family = ""
        if family not in summaries:
            summaries[family] = TemporaryQueueSummary(broker=broker, vhost=vhost, family=family, at_ms=now_ms)
        summaries[family].declared += name in declared
        summaries[family].deleted += name in deleted
        changed.add(family)
    for family in sorted(changed):
        summaries[family].end_ms = now_ms
        summaries[family].save()
