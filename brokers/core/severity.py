"""The severity of findings, alerts, broker events, permission issues and the warnings of a plan."""

from collections.abc import Iterable
from enum import StrEnum


class Severity(StrEnum):
    """The severity of a problem. `UNKNOWN` means that the metrics needed to assess it are missing."""

    CRITICAL = "critical"
    WARNING = "warning"
    UNKNOWN = "unknown"
    NOTICE = "notice"


# The highest severity has the lowest rank.
RANKS: dict[str, int] = {severity.value: rank for rank, severity in enumerate(Severity)}
# The value and label of each severity that a rule or a channel can have.
ALERT_SEVERITIES: dict[str, str] = {
    severity.value: severity.capitalize() for severity in (Severity.NOTICE, Severity.WARNING, Severity.CRITICAL)
}


def get_highest_severity(severities: Iterable[str]) -> str:
    return str(min(severities, key=RANKS.__getitem__))


def is_as_severe(stored: str, severity: str) -> bool:
    """Return whether a stored severity is at least as high as another. An empty or damaged one isn't."""
    return stored in RANKS and RANKS[stored] <= RANKS[severity]
