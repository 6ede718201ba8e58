"""Formats a RabbitMQ user's permissions, actual usage and suggested permissions for an access review."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from brokers.access.analysis.levels import PERMISSIONS, MatchLevel, classify_permission_regex
from brokers.access.reviews.snapshot import AccessSnapshot, Coverage, OperationUsage
from brokers.access.suggestions.limits import LIMITS, RECOMMENDED_AFTER_DAYS, RISKS, TENTATIVE
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.rabbitmq.permissions.expression import Engine

_VERBS: Final = {
    "declare": "Declared",
    "delete": "Deleted",
    "publish": "Published to",
    "consume": "Consumed",
    "get": "Polled",
    "bind_to": "Bound",
    "bind_from": "Bound to",
    "forward_from": "Set a fallback exchange on",
    "forward_to": "Used as a fallback exchange:",
}
_SOURCES: Final = {
    "polling": "Polling",
    "events": "Broker events",
    "channels": "Channel metrics",
    "log": "Broker log",
}
_BREADTH: Final = {MatchLevel.ALL: "everything", MatchLevel.NONE: "none"}
_SHORT_LIST: Final = 48


@dataclass(frozen=True, slots=True)
class UsageDescription:
    """The queues or exchanges that a user has used. `brief` is a shorter version of `full`, for tables."""

    verb: str
    brief: str
    full: str


@dataclass(frozen=True, slots=True)
class ReviewedPermission:
    """A configure, write or read permission. `new` is the regex that would replace it, or None without a change."""

    name: str
    current: str
    breadth: str
    uses: list[UsageDescription]
    new: str | None
    is_wide: bool
    observed_only: str | None
    is_measured: bool

    @property
    def no_usage(self) -> str:
        return "None seen" if self.is_measured else "Not measured"


@dataclass(frozen=True, slots=True)
class UsageDataCoverage:
    name: str
    share: str
    first_ms: int | None
    gaps: int


def build_permission_rows(snapshot: AccessSnapshot, decided: dict[str, str] | None = None) -> list[ReviewedPermission]:
    """Return one row per permission. New patterns come from the reviewer (`decided`), or else from the suggestion."""
    suggestion = snapshot.suggestion
    return [
        ReviewedPermission(
            name,
            snapshot.permissions[name],
            breadth := _BREADTH.get(classify_permission_regex(snapshot.permissions[name], Engine()), ""),
            [_describe_used_objects(group) for group in snapshot.used if group.permission == name],
            (suggestion.patterns if decided is None else decided).get(name),
            name in suggestion.patterns or (suggestion.action == "remove" and breadth != "none"),
            suggestion.observed_only.get(name),
            name not in snapshot.unmeasured,
        )
        for name in PERMISSIONS
    ]


def describe_usage_data_limitations(snapshot: AccessSnapshot) -> list[str]:
    return [LIMITS[code] for code in snapshot.suggestion.limits]


def describe_missing_evidence(snapshot: AccessSnapshot) -> str:
    """Return why Warren doesn't recommend its suggestion, or ""."""
    suggestion = snapshot.suggestion
    if not suggestion.is_tentative:
        return ""
    observed = formats.format_duration(suggestion.observed_ms / 1000)
    texts = {
        "little_evidence": f"Observed for only {observed} of the required {RECOMMENDED_AFTER_DAYS} days.",
        "startup": "Warren hasn’t seen this user’s clients restart.",
        "family": "The suggestion may miss some of this user’s temporary queues.",
    }
    return " ".join(texts[code] for code in TENTATIVE if code in suggestion.limits) or "The review needs a refresh."


def count_suggestion_risks(snapshots: Iterable[AccessSnapshot]) -> list[tuple[str, int]]:
    """Return each warning that a suggestion could break a client, with the number of entries that have it."""
    counts = Counter(code for snapshot in snapshots for code in snapshot.suggestion.limits)
    return [(LIMITS[code], counts[code]) for code in RISKS if counts[code]]


def summarize_suggested_permissions(snapshot: AccessSnapshot) -> str:
    """Describe what the suggested permissions would change, or why there is no suggestion."""
    suggestion = snapshot.suggestion
    if suggestion.action == "remove":
        return "No connections were seen in the usage period."
    if suggestion.is_tentative:
        return f"Not recommended yet. {describe_missing_evidence(snapshot)}"
    if suggestion.lost_queues:
        return f"Narrowing removes read access to {format_quantity(suggestion.lost_queues, 'queue')}."
    return "" if suggestion.action == "narrow" else next(iter(describe_usage_data_limitations(snapshot)), "")


def summarize_usage_data_coverage(coverage: Coverage) -> list[UsageDataCoverage]:
    return [
        UsageDataCoverage(_SOURCES[name], formats.format_percent(min(source.share, 1)), source.first_ms, source.gaps)
        for name, source in coverage.sources.items()
    ]


def _describe_used_objects(group: OperationUsage) -> UsageDescription:
    full = format_truncated_list(group.names, group.count)
    brief = full if len(full) <= _SHORT_LIST else format_quantity(group.count, group.kind)
    return UsageDescription(_VERBS[group.operation], brief, full)
