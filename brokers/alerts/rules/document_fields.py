"""The field types that the schemas of rules, teams, silences and dashboards share."""

import re
from typing import Annotated, Any

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainSerializer,
)

from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS
from brokers.core.units.durations import format_rule_duration, parse_duration_seconds
from brokers.registry.selection import NAME_LENGTH

LABEL_NAME = re.compile(r"(?!__)[a-zA-Z_][a-zA-Z0-9_]{0,99}")


def validate_single_line(text: str) -> str:
    if any(char in text for char in "\x00\r\n") or any("\ud800" <= char <= "\udfff" for char in text):
        raise ValueError("Remove line breaks and control characters.")
    return text


def wrap_in_list(value: object) -> object:
    return [value] if isinstance(value, str) else value


def move_listed_patterns(data: Any, pattern_field: str) -> Any:
    """Accept a list in the field that holds one pattern, as if it were in `include`."""
    if not isinstance(data, dict) or not isinstance(data.get(pattern_field), list) or data.get("include"):
        return data
    return data | {pattern_field: "", "include": data[pattern_field]}


def _validate_delay(delay_ms: int) -> int:
    if delay_ms < 1000:
        raise ValueError("Enter a delay of at least 1 second, such as 15m.")
    return delay_ms


def _stringify_label_values(labels: object) -> object:
    """Accept `tier: 1` and `page: true`, as Prometheus does."""
    if not isinstance(labels, dict):
        return labels
    return {
        name: str(value).lower() if isinstance(value, bool | int | float) else value for name, value in labels.items()
    }


def _validate_labels(labels: dict[str, str]) -> dict[str, str]:
    for name in labels:
        if not LABEL_NAME.fullmatch(name):
            raise ValueError(f"Invalid label name {name[:80]!r}. Use letters, digits and _, and start with a letter.")
    return {name: value for name, value in sorted(labels.items()) if value}


Line = Annotated[str, AfterValidator(validate_single_line)]
Duration = Annotated[
    int,
    BeforeValidator(lambda value: round(parse_duration_seconds(value) * 1000)),
    PlainSerializer(format_rule_duration, return_type=str),
    Field(json_schema_extra={"type": "string", "default": "0s", "examples": ["5m"]}),
]
ChannelNames = Annotated[
    list[Annotated[Line, Field(max_length=200)]], BeforeValidator(wrap_in_list), Field(max_length=50)
]
_Patterns = Annotated[
    list[Annotated[Line, Field(min_length=1, max_length=NAME_LENGTH)]],
    BeforeValidator(wrap_in_list),
    Field(max_length=1000),
]
# The fields of a `NameSelection`, beside the field for a single pattern.
Include = Annotated[_Patterns, Field(description="Several names or patterns. Any of them may match.")]
Exclude = Annotated[_Patterns, Field(description="The names or patterns to leave out.")]
WorkQueuesOnly = Annotated[bool, Field(description="Skip dead-letter, retry and temporary queues.")]
Labels = Annotated[
    dict[str, Annotated[Line, Field(max_length=1000)]],
    BeforeValidator(_stringify_label_values),
    AfterValidator(_validate_labels),
    Field(max_length=50, description="Labels for Alertmanager and webhooks."),
]
EscalateTo = Annotated[
    ChannelNames, Field(description="The channels to notify when a critical alert stays unacknowledged.")
]
EscalateAfter = Annotated[
    Duration,
    AfterValidator(_validate_delay),
    Field(
        description="The time between the first notification and the escalation.",
        json_schema_extra={
            "type": "string",
            "default": format_rule_duration(DEFAULT_ESCALATE_AFTER_MS),
            "examples": ["30m"],
        },
    ),
]
