"""Resolves the work patterns in teams and queue profiles to queues, for polls and pages to use."""

from collections.abc import Iterable
from functools import partial

from brokers.core.units.durations import parse_duration_seconds
from brokers.metrics.consumer_states.pace_store import save_overrides
from brokers.metrics.consumer_states.work_hints import WorkOverride
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.selection import is_work_queue
from brokers.teams.models import QueueProfile, Team
from brokers.teams.patterns import PatternMatcher, list_queue_patterns


def apply_work_overrides(brokers: Iterable[Broker]) -> None:
    """Give each queue the work pattern of its profile, or else of the most specific team pattern that has one."""
    patterns = [pattern for pattern in list_queue_patterns(Team.objects.order_by("name")) if pattern.work_pattern]
    for broker in brokers:
        own = QueueProfile.objects.filter(broker=broker).exclude(work_pattern="")
        profiles = {(profile.vhost, profile.name): profile for profile in own}
        matcher = PatternMatcher(patterns, broker.name)
        queues = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE.value, gone_ms=None)
        rows = queues.values_list("slot", "vhost", "name", "detail") if patterns or profiles else ()
        overrides = {
            slot: WorkOverride(WorkPattern(found.work_pattern), parse_duration_seconds(found.work_interval))
            for slot, vhost, name, detail in rows
            if (
                found := profiles.get((vhost, name))
                or matcher.match(vhost, name, partial(is_work_queue, name, bytes(detail)))
            )
        }
        save_overrides(broker.pk, overrides)
