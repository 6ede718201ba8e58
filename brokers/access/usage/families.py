"""Decides which of a user's queues share their family's usage rows. A shared row keeps only the latest name."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from django.db.models import QuerySet

from brokers.access.usage.models import Observation
from brokers.rabbitmq.libraries.generated_names import build_family_regex, is_instance_name
from brokers.registry.temporary_queues import (
    classify_stored_queues,
    has_lasting_sibling,
    is_family_temporary_by_policy,
    match_family_candidates,
)

# A number or a client ID may identify a tenant or a device. It counts as generated after this many different values.
MIN_FAMILY_NAMES: Final = 4
_MAX_CANDIDATES: Final = 200


def select_family_members(
    broker_id: int, user: str, vhost: str, names: Iterable[str], reported: Mapping[tuple[str, str], bool]
) -> set[str]:
    """Return the queues to store by family. `reported` is `ActivityBatch.is_temporary`."""
    families = defaultdict[str, set[str]](set)
    for name in names:
        families[build_family_regex(name)].add(name)
    rows = Observation.objects.filter(broker_id=broker_id, user=user, vhost=vhost, kind="queue")
    started = set(rows.filter(pattern__in=families).values_list("pattern", flat=True))
    stored = classify_stored_queues(broker_id, vhost, (name for group in families.values() for name in group))
    members = set[str]()
    for pattern, group in families.items():
        temporary = {name for name in group if reported.get((vhost, name), stored.get(name))}
        if pattern in started:
            members |= temporary
            # Events don't show policies, and a queue may be gone before Warren reads its settings.
            unsure = {name for name in group - temporary if stored.get(name) is not False}
            if unsure and is_family_temporary_by_policy(broker_id, vhost, min(unsure)):
                members |= unsure
        elif temporary and _can_start_family(broker_id, vhost, temporary, rows):
            members |= temporary
    return members


def _can_start_family(broker_id: int, vhost: str, names: set[str], rows: QuerySet[Observation]) -> bool:
    sample = min(names)
    if is_instance_name(sample):
        return True
    candidates = rows.filter(match_family_candidates(sample)).values_list("name", flat=True).distinct()
    earlier = {name for name in candidates[:_MAX_CANDIDATES] if build_family_regex(name) == build_family_regex(sample)}
    # A suggestion needs every name if the family's pattern would match a lasting queue.
    return len(names | earlier) >= MIN_FAMILY_NAMES and not has_lasting_sibling(broker_id, vhost, sample)
