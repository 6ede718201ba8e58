"""Converts a user's recorded activity into the input for a permission suggestion."""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from brokers.access.suggestions.evidence import ObservedActivity, ObservedOperation
from brokers.access.suggestions.patterns import escape_literal_name
from brokers.access.suggestions.vhost_objects import VhostObjects
from brokers.access.usage import evidence as stored
from brokers.access.usage.operations import AMQP_091, UsageSource
from brokers.rabbitmq.libraries import celery
from brokers.rabbitmq.libraries.generated_names import POD_CHARACTER, build_family_regex, build_regex_for_generated_name

_UNSAMPLED: Final = frozenset({"no_channel_metrics", "no_start", "unknown_exchanges", "unknown_queues"})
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
# The forms of hostnames in a lasting queue's name, each with the pattern that replaces it.
_HOSTNAMES: Final = (
    (rf"(?<=-){POD_CHARACTER}{{8,10}}-{POD_CHARACTER}{{5}}", "[a-z0-9]+-[a-z0-9]{5}"),  # A Deployment's pod.
    (rf"(?<=-){POD_CHARACTER}{{5}}", f"{POD_CHARACTER}{{5}}"),  # A DaemonSet's or Job's pod.
    ("(?<![0-9A-Za-z])[0-9a-f]{12}", "[0-9a-f]{12}"),  # A Docker container.
    ("[0-9]+", "[0-9]+"),  # A StatefulSet's pod, a numbered server or an IP address.
)
_HOSTNAME: Final = re.compile("|".join(f"({form})(?![0-9A-Za-z])" for form, _ in _HOSTNAMES))


def summarize_user_activity(
    usage: stored.Usage, refusals: Iterable[stored.Refusal], objects: VhostObjects
) -> ObservedActivity:
    events, blind_spots = usage.coverage[UsageSource.EVENTS], {spot.code for spot in usage.blind_spots}
    is_seen = usage.last_seen_ms is not None and usage.last_seen_ms >= usage.since_ms
    return ObservedActivity(
        uses=tuple(build_observed_operation(use, objects) for use in usage.uses),
        last_seen_ms=usage.last_seen_ms if is_seen else None,
        first_seen_ms=min((max(client.first_ms, usage.since_ms) for client in usage.clients), default=None),
        listened_ms=events.reliable_coverage_duration_ms,
        has_gaps=bool(events.gaps),
        saw_startup=bool(usage.clients) and "no_start" not in blind_spots,
        has_short_channels="short_channels" in blind_spots,
        refused=tuple((one.operation, one.name) for one in refusals if one.kind in {"queue", "exchange"}),
        products=frozenset(client.library for client in usage.clients),
        saw_traffic=bool(usage.coverage[UsageSource.CHANNELS].reliable_coverage_duration_ms)
        and not blind_spots & _UNSAMPLED,
        is_truncated=bool(blind_spots & {"overflow", "unknown_consumers"}),
        other_protocols=tuple(sorted({client.protocol for client in usage.clients} - {AMQP_091})),
    )


def build_observed_operation(use: stored.RecordedOperation, objects: VhostObjects) -> ObservedOperation:
    """Return an operation with a pattern for the names that other instances of its client would use."""
    pattern, is_guess = _find_generated_name_pattern(use, objects), False
    if not pattern and use.kind == "queue" and _HOSTNAME.search(use.name):
        pattern, is_guess = _generalize_hostnames(use.name), True
    family = _find_family_pattern(use)
    return ObservedOperation(str(use.operation), use.permission, use.kind, use.name, pattern, is_guess, family)


def _find_family_pattern(use: stored.RecordedOperation) -> str:
    if not use.pattern or celery.WORKER_QUEUE.fullmatch(use.name):
        return ""
    unique = build_regex_for_generated_name(use.name)
    if use.pattern == unique:
        return ""
    return build_family_regex(use.name, _generalize_hostnames if unique else _generalize_instances)


def _find_generated_name_pattern(use: stored.RecordedOperation, objects: VhostObjects) -> str:
    if node := celery.WORKER_QUEUE.fullmatch(use.name):
        return f"{escape_literal_name(node[1])}.+{escape_literal_name(node[2])}"
    if use.pattern and (pattern := build_regex_for_generated_name(use.name, _generalize_hostnames)):
        return pattern
    may_vary = use.kind == "queue" and (use.name in objects.self_deleting or use.name not in objects.queues)
    if not may_vary or not _INSTANCE.search(use.name):
        return ""
    pattern = _generalize_instances(use.name)
    return "" if _matches_any_name(pattern, objects.fixed_names) else pattern


def _generalize_instances(name: str) -> str:
    parts = enumerate(_INSTANCE.split(name))
    return "".join(_generalize(part) if number % 2 else escape_literal_name(part) for number, part in parts)


def _generalize_hostnames(name: str) -> str:
    parts, position = [], 0
    for match in _HOSTNAME.finditer(name):
        parts += [escape_literal_name(name[position : match.start()]), _HOSTNAMES[(match.lastindex or 1) - 1][1]]
        position = match.end()
    return "".join([*parts, escape_literal_name(name[position:])])


def _generalize(part: str) -> str:
    return _NANO_ID if re.fullmatch(_NANO_ID, part) else "[A-Za-z0-9]+"


@lru_cache(maxsize=64)
def _matches_any_name(pattern: str, names: frozenset[str]) -> bool:
    return any(map(re.compile(pattern).fullmatch, names))
