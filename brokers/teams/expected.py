"""The schema of the faults that a team expects."""

import math
import re
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, model_validator

from brokers.alerts.rules.document_fields import Line
from brokers.core.units.quantities import parse_quantity
from brokers.registry.selection import NAME_LENGTH

# An entry covers every occurrence, so it would hide the next outage too.
OUTAGES = frozenset(
    {
        "address_unreachable",
        "data_lost",
        "disk_alarm",
        "late",
        "link_down",
        "memory_alarm",
        "never_reached",
        "node_down",
        "not_stored",
        "partition",
        "probe_failed",
        "publishers_blocked",
        "queue_down",
        "queues_unreadable",
        "stuck_consumer",
        "traffic_stopped",
        "unreachable",
    }
)
# Without an upper level, an entry would never cover these. See `can_be_declared`.
_NEVER_BY_DESIGN = frozenset(
    {
        "connection_leak",
        "consumer_leak",
        "deleted_with_messages",
        "delivery_limit_loss",
        "failing",
        "falling_behind",
        "purged",
        "queue_leak",
        "redelivery_loop",
        "stalled",
    }
)


def _validate_problem_code(code: str) -> str:
    if not re.fullmatch(r"[a-z][a-z0-9_.-]*[a-z0-9]", code):
        raise ValueError(
            "Enter a problem code in lowercase, such as no_consumer. “Silence › Until it gets worse” shows the code."
        )
    if code in OUTAGES:
        raise ValueError("A team file can’t silence an outage. Silence it on its page instead.")
    return code


def _parse_upper_level(value: object) -> object:
    if value is None:
        return None
    if str(value).strip().lower() == "any":
        return "any"
    try:
        level = float(value if type(value) is float else parse_quantity(str(value).removesuffix("%"), ""))
    except ValueError:
        level = math.nan
    if not 0 <= level < math.inf:
        raise ValueError("Enter a number in the problem’s own unit, such as 1200 or 12.5, or the word any.")
    return int(level) if level.is_integer() else level


class ExpectedDocument(BaseModel):
    """A fault that is expected on the objects that match the glob patterns `broker`, `vhost` and `name`."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    problem: Annotated[
        Line,
        Field(max_length=100, description="A problem's `code`, such as `unroutable`."),
        AfterValidator(_validate_problem_code),
    ]
    broker: Annotated[Line, Field(max_length=200)] = ""
    vhost: Annotated[Line, Field(max_length=NAME_LENGTH)] = ""
    name: Annotated[Line, Field(max_length=NAME_LENGTH)] = ""
    up_to: Annotated[
        int | float | Literal["any"] | None,
        BeforeValidator(_parse_upper_level),
        Field(
            description="The problem reopens above this level. Defaults to about twice the first level. "
            "Without a number, the entry covers only faults that could be by design."
        ),
    ] = None
    severity: Annotated[
        Literal["warning", "critical"] | None,
        Field(description="The problem reopens above this severity. Defaults to the first severity."),
    ] = None
    reason: Annotated[Line, Field(max_length=2000)] = ""

    @model_validator(mode="after")
    def _check_fields(self) -> Self:
        if not (self.broker or self.vhost or self.name):
            raise ValueError("Enter a broker, vhost or name. To match every object, use the name *.")
        if self.problem in _NEVER_BY_DESIGN and not self.has_upper_level:
            raise ValueError(f"{self.problem} requires a number in up_to, above which the problem notifies.")
        return self

    @property
    def has_upper_level(self) -> bool:
        return self.up_to not in {None, "any"}

    @property
    def key(self) -> tuple[str, str, str]:
        return self.broker or "*", self.vhost or "*", self.name or "*"


def reject_duplicates(patterns: list[ExpectedDocument]) -> list[ExpectedDocument]:
    seen = set()
    for pattern in patterns:
        if (pattern.problem, pattern.key) in seen:
            raise ValueError(f"{pattern.problem} is listed twice for “{pattern.name or '*'}”. Remove one entry.")
        seen.add((pattern.problem, pattern.key))
    return patterns
