"""Finds queues whose dead letters would be lost, using only the broker's definitions."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.core.text import formats
from brokers.core.text.queue_links import build_queue_url
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.status.text.dead_letter_routes import ANY_KEY, describe_routing_problem
from dashboard.common.queues.arrays import BrokerQueues, Indices, QueueAttributeColumns

# The number of groups shown, largest first.
SHOWN = 6


@dataclass(frozen=True, slots=True)
class LossyQueueGroup:
    """Queues in one vhost that lose their dead letters for the same reason. `name` and `url` are the first one's."""

    broker: str
    vhost: str
    name: str
    url: str
    queues: int
    fault: DeadLetterProblem
    detail: str

    @property
    def more_queues_label(self) -> str:
        return f"and {formats.format_count(self.queues - 1)} more" if self.queues > 1 else ""


def find_queues_losing_dead_letters(parts: Iterable[BrokerQueues]) -> tuple[LossyQueueGroup, ...]:
    """Return the visible queues whose dead letters would be lost, grouped by cause, largest group first."""
    groups = []
    for part in parts:
        for group in _get_misconfigured_queue_groups(part):
            visible = np.flatnonzero(np.isin(group.rows, part.visible, assume_unique=True))
            if len(visible):
                groups.append(_summarize_visible_queues(part, group, visible))
    return tuple(sorted(groups, key=lambda group: (-group.queues, group.broker, group.vhost, group.name)))


@dataclass(frozen=True, slots=True)
class _MisconfiguredQueueGroup:
    vhost: str
    set_by: str
    faults: tuple[DeadLetterProblem, ...]
    rows: Indices


def _summarize_visible_queues(part: BrokerQueues, group: _MisconfiguredQueueGroup, kept: Indices) -> LossyQueueGroup:
    names = {part.table.objects[int(group.rows[place])].name: place for place in kept.tolist()}
    first = min(names)
    fault = _reduce_problem_to_shared_details(
        group.faults[names[first]], [group.faults[place] for place in kept.tolist()]
    )
    return LossyQueueGroup(
        broker=part.broker,
        vhost=group.vhost,
        name=first,
        url=build_queue_url(part.broker_id, group.vhost, first),
        queues=len(kept),
        fault=fault,
        detail=describe_routing_problem(fault, group.set_by),
    )


def _reduce_problem_to_shared_details(
    fault: DeadLetterProblem, all_of_them: Sequence[DeadLetterProblem]
) -> DeadLetterProblem:
    """Return a copy of `fault` with only the details that all problems in `all_of_them` have in common."""
    if any(other.key != fault.key for other in all_of_them):
        fault = msgspec.structs.replace(fault, key=ANY_KEY)
    if any(other.queues != fault.queues for other in all_of_them):
        fault = msgspec.structs.replace(fault, queues=())
    return fault


# By broker: the definitions last checked, and the faults found in them.
_cache: BrokerCache[tuple[QueueAttributeColumns, tuple[_MisconfiguredQueueGroup, ...]]] = BrokerCache()


def _get_misconfigured_queue_groups(part: BrokerQueues) -> tuple[_MisconfiguredQueueGroup, ...]:
    """Dead-letter queues themselves are skipped. The result is cached until the broker's definitions change."""
    cached = _cache.get(part.broker_id)
    if cached is None or cached[0] is not part.traits:
        cached = _cache[part.broker_id] = part.traits, _group_misconfigured_queues(part.traits)
    return cached[1]


def _group_misconfigured_queues(traits: QueueAttributeColumns) -> tuple[_MisconfiguredQueueGroup, ...]:
    alike: dict[tuple[object, ...], list[tuple[int, DeadLetterProblem]]] = {}
    for row, queue in enumerate(traits.objects):
        if traits.dead[row] or b'"letter_faults"' not in queue.detail:
            continue
        detail = decode_queue_detail(queue.detail)
        for fault in detail.dead_letter_faults:
            key = (
                queue.vhost,
                _describe_where_dlx_is_set(fault, detail),
                fault.code,
                fault.exchange,
                fault.reasons,
                fault.kept,
            )
            alike.setdefault(key, []).append((row, fault))
    return tuple(
        _MisconfiguredQueueGroup(
            str(vhost), str(set_by), tuple(fault for _, fault in rows), np.array([row for row, _ in rows])
        )
        for (vhost, set_by, *_), rows in alike.items()
    )


def _describe_where_dlx_is_set(fault: DeadLetterProblem, detail: QueueDetail) -> str:
    if fault.code is Code.CYCLE:
        return ""
    if "x-dead-letter-exchange" in detail.arguments:
        return "set by a queue argument"
    return f"set by the policy {formats.isolate_bidi_text(detail.policy)}" if detail.policy else ""
