"""Converts a user's recorded activity into the input for a permission suggestion."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from brokers.libraries import celery
from brokers.suggestions.evidence import ObservedActivity, ObservedOperation
from brokers.suggestions.patterns import GeneratedNamePattern, escape_literal_name
from brokers.suggestions.vhost_objects import VhostObjects
from brokers.usage import evidence as stored
from brokers.usage.operations import AMQP_091, UsageSource

_UNSAMPLED: Final = frozenset({"no_channel_metrics", "short_channels", "unknown_exchanges", "unknown_queues"})
_NANO_ID: Final = "[A-Za-z0-9_-]{21}"
# A part of a name that differs between instances.
_INSTANCE: Final = re.compile(
    "(?<![A-Za-z0-9])("
    # A Nano ID at the end. Its capital letters set it apart from 21 characters of ordinary words.
    rf"(?=(?:[a-z0-9_-]*+[A-Z]){{4}}){_NANO_ID}\Z"
    # A part with a digit, such as a process ID.
    "|[A-Za-z]*[0-9][A-Za-z0-9]*"
    # A Kubernetes pod's suffix or hash that happens to have no digit. These never contain vowels.
    "|(?<=-)(?:[b-df-hj-np-tv-xz]{5}|[b-df-hj-np-tv-xz]{8,10})(?![A-Za-z0-9]))"
)
_LITERAL_START: Final = re.compile(r"(?:\\.|[^\\.\[(])*", re.DOTALL)


def summarize_user_activity(usage: stored.Usage, objects: VhostObjects) -> ObservedActivity:
    """Summarize a user's recorded activity in one vhost as the input for a permission suggestion."""
    events, blind_spots = usage.coverage[UsageSource.EVENTS], {spot.code for spot in usage.blind_spots}
    is_seen = usage.last_seen_ms is not None and usage.last_seen_ms >= usage.since_ms
    return ObservedActivity(
        uses=tuple(
            ObservedOperation(
                str(use.operation),
                use.permission,
                use.kind,
                use.name,
                use.last_ms,
                find_generated_name_pattern(use, objects),
            )
            for use in usage.uses
        ),
        last_seen_ms=usage.last_seen_ms if is_seen else None,
        first_seen_ms=min((max(client.first_ms, usage.since_ms) for client in usage.clients), default=None),
        listened_ms=events.reliable_coverage_duration_ms,
        has_gaps=bool(events.gaps),
        saw_startup=bool(usage.clients) and "no_start" not in blind_spots,
        saw_channels=bool(usage.coverage[UsageSource.CHANNELS].reliable_coverage_duration_ms)
        and not blind_spots & _UNSAMPLED,
        is_truncated=bool(blind_spots & {"overflow", "unknown_consumers"}),
        other_protocols=tuple(sorted({client.protocol for client in usage.clients} - {AMQP_091})),
    )


def find_generated_name_pattern(use: stored.RecordedOperation, objects: VhostObjects) -> GeneratedNamePattern | None:
    """Return a pattern for an auto-generated object name, or None if the name is fixed."""
    if node := celery.WORKER_QUEUE.fullmatch(use.name):
        return GeneratedNamePattern(node[1], f"{escape_literal_name(node[1])}.+{escape_literal_name(node[2])}")
    if use.pattern:
        start = _LITERAL_START.match(use.pattern)
        return GeneratedNamePattern(re.sub(r"\\(.)", r"\1", start[0] if start else "", flags=re.DOTALL), use.pattern)
    is_temporary = use.kind == "queue" and (use.name in objects.temporary or use.name not in objects.queues)
    parts = _INSTANCE.split(use.name)
    if not is_temporary or len(parts) == 1:
        return None
    pattern = "".join(
        _generalize(part) if number % 2 else escape_literal_name(part) for number, part in enumerate(parts)
    )
    return (
        None
        if _matches_any_name(pattern, objects.non_temporary_object_names)
        else GeneratedNamePattern(parts[0], pattern)
    )


def _generalize(part: str) -> str:
    return _NANO_ID if re.fullmatch(_NANO_ID, part) else "[A-Za-z0-9]+"


@lru_cache(maxsize=64)
def _matches_any_name(pattern: str, names: frozenset[str]) -> bool:
    """Return whether a pattern matches any of `names` in full."""
    return any(map(re.compile(pattern).fullmatch, names))
