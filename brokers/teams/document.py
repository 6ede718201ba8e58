"""The schema that validates teams from YAML files, the API and forms."""

import json
from collections.abc import Iterable
from typing import Annotated, Any, Self
from urllib.parse import urlsplit

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, model_validator

from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS
from brokers.alerts.rules.document_fields import (
    ChannelNames,
    EscalateAfter,
    EscalateTo,
    Exclude,
    Include,
    Line,
    WorkQueuesOnly,
    move_listed_patterns,
)
from brokers.core.units.durations import format_rule_duration, parse_duration_seconds
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.selection import NAME_LENGTH, NameSelection
from brokers.teams.expected import ExpectedDocument, reject_duplicates
from brokers.teams.models import URL_LENGTH, Team

# The filter value for queues without an owner.
NO_TEAM = "(none)"


def validate_runbook_url(url: str) -> str:
    """Return the URL if it is safe to link to, or raise ValueError. Intranet hostnames are allowed."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {"http", "https"} and parts.hostname and url.isprintable() and " " not in url
    except ValueError:
        is_valid = False
    if url and not is_valid:
        raise ValueError("Enter a URL without spaces that starts with https:// or http://.")
    return url


def _validate_team_name(name: str) -> str:
    if not name.strip():
        raise ValueError("Enter a name.")
    if name.strip() == NO_TEAM:
        raise ValueError(f"The name {NO_TEAM} is reserved for queues without an owner.")
    return name.strip()


def _expand_pattern_shorthand_to_dict(value: object) -> object:
    return {"name": value} if isinstance(value, str) else move_listed_patterns(value, "name")


Runbook = Annotated[
    str, Field(max_length=URL_LENGTH, description="A runbook URL."), AfterValidator(validate_runbook_url)
]


def _validate_work_pattern(pattern: str) -> str:
    if pattern == "unused":
        raise ValueError("To mark queues as unused, list the problem no_consumer under a team’s `expected`.")
    if pattern and pattern not in set(WorkPattern):
        raise ValueError(f"Use one of these work patterns: {', '.join(WorkPattern)}.")
    return pattern


def normalize_work_interval(value: object) -> str:
    """Return an interval in its standard notation, or raise ValueError. An empty one stays empty."""
    if value is None or value == "":
        return ""
    seconds = parse_duration_seconds(str(value))
    if not 1 <= seconds <= 31 * 86_400:
        raise ValueError("Enter an interval between 1 second and 31 days, such as 15m.")
    return format_rule_duration(1000 * round(seconds))


def check_work_interval(pattern: str, interval: str) -> None:
    """Raise ValueError if an interval is given for a work pattern that has none."""
    if interval and pattern not in {WorkPattern.POLLED, WorkPattern.BATCH, WorkPattern.LONG_JOBS}:
        raise ValueError("Only polling, batches and long jobs have an interval. Set one of these, or remove it.")


WorkPatternName = Annotated[
    str,
    AfterValidator(_validate_work_pattern),
    Field(description=f"How the queue is worked: {', '.join(WorkPattern)}. If empty, Warren learns it."),
]
WorkInterval = Annotated[
    str,
    BeforeValidator(normalize_work_interval),
    Field(description="The time between batches or polls, or the duration of a job, such as `1h`."),
]


class PatternDocument(BaseModel):
    """Selects a team's queues by broker, vhost and queue name.

    In each field, `*` matches any text and `?` matches one character. An empty field matches everything.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    broker: Annotated[Line, Field(max_length=200)] = ""
    vhost: Annotated[Line, Field(max_length=NAME_LENGTH)] = ""
    name: Annotated[Line, Field(max_length=NAME_LENGTH)] = ""
    include: Include = []
    exclude: Exclude = []
    work_queues_only: WorkQueuesOnly = False
    work_pattern: WorkPatternName = ""
    work_interval: WorkInterval = ""

    @model_validator(mode="after")
    def _check_fields(self) -> Self:
        if not (self.broker or self.vhost) and self.selection.is_everything:
            raise ValueError("Enter a broker, vhost or queue name. To match every queue, use the name *.")
        check_work_interval(self.work_pattern, self.work_interval)
        return self

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_fields(self.name, self.include, self.exclude, self.work_queues_only)

    @property
    def name_key(self) -> str:
        """The name pattern, or a text that identifies the selection."""
        selection = self.selection
        return "".join(selection.include) if selection.is_one_pattern else json.dumps(selection.to_stored())

    @property
    def key(self) -> tuple[str, str, str]:
        """The broker and vhost patterns and `name_key`, with empty fields normalized to `*`."""
        return self.broker or "*", self.vhost or "*", self.name_key or "*"


class TeamDocument(BaseModel):
    """A team: its members, queues, notification channels and runbook."""

    model_config = ConfigDict(extra="forbid")

    name: Annotated[Line, Field(max_length=100, description="Unique."), AfterValidator(_validate_team_name)]
    runbook: Runbook = ""
    members: Annotated[
        list[Annotated[Line, Field(max_length=150)]] | None,
        Field(description="Usernames. If omitted, the current members stay."),
    ] = None
    queues: Annotated[
        list[Annotated[PatternDocument, BeforeValidator(_expand_pattern_shorthand_to_dict)]],
        Field(max_length=2000),
        AfterValidator(lambda patterns: list({pattern.key: pattern for pattern in patterns}.values())),
    ] = []
    expected: Annotated[
        list[ExpectedDocument],
        Field(max_length=2000, description="The faults that are not problems, unless they get worse."),
        AfterValidator(reject_duplicates),
    ] = []
    notify: Annotated[ChannelNames, Field(description="The channels for alerts on the team's queues.")] = []
    escalate_to: EscalateTo = []
    escalate_after: EscalateAfter = DEFAULT_ESCALATE_AFTER_MS


def list_team_patterns(team: Team) -> list[PatternDocument]:
    return [PatternDocument.model_construct(**fields) for fields in team.queues]


def set_team_patterns(team: Team, patterns: Iterable[PatternDocument]) -> None:
    normalized = (pattern.model_copy(update=pattern.selection.to_fields("name")) for pattern in patterns)
    team.queues = [pattern.model_dump(exclude_defaults=True) for pattern in normalized]


def team_to_document(team: Team) -> TeamDocument:
    return TeamDocument.model_construct(
        name=team.name,
        runbook=team.runbook,
        members=sorted(member.get_username() for member in team.members.all()),
        queues=list_team_patterns(team),
        expected=[ExpectedDocument.model_construct(**pattern) for pattern in team.expected],
        notify=team.notify,
        escalate_to=team.escalate_to,
        escalate_after=team.escalate_after_ms,
    )


def dump_team_document(document: TeamDocument) -> dict[str, Any]:
    """Return a team as a dict for a YAML file, omitting the fields that have default values."""
    queues = [pattern.model_copy(update=pattern.selection.to_fields("name")) for pattern in document.queues]
    fields = document.model_copy(update={"queues": queues}).model_dump(mode="json", exclude_defaults=True)
    if "members" in fields:
        fields["members"] = sorted(set(fields["members"]))
    return fields
