"""The schema of a dashboard in a YAML file. Brokers and teams are named, so a file works on any Warren."""

from difflib import get_close_matches
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, model_validator

from brokers.alerts.rules.document_fields import Duration, Line, WorkQueuesOnly, move_listed_patterns
from brokers.core.units.numbers import format_number
from brokers.metrics.series.metrics import NAME_FIELDS, Kind
from brokers.metrics.series.top import By
from brokers.registry.selection import NameSelection
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import LONGEST, MOST_SERIES
from dashboard.dashboards.models import MAX_PANELS, NAME_LENGTH, Area

_Title = Annotated[Line, Field(max_length=NAME_LENGTH), AfterValidator(str.strip)]
_BrokerText = Annotated[str, Field(max_length=LONGEST)]
# Unlike in a rule, a pattern may contain a line break, because a chart's URL can.
_Patterns = Annotated[list[_BrokerText], BeforeValidator(lambda value: [value] if isinstance(value, str) else value)]
_Limit = Annotated[str, BeforeValidator(lambda value: format_number(value) if type(value) is float else str(value))]


class _Document(BaseModel):
    model_config = ConfigDict(extra="forbid")


class SeriesDocument(_Document):
    """A metric of one object. With `top`, `team` or a selection, a metric of the top objects, or their `sum`."""

    metric: str
    kind: Kind = Kind.QUEUE
    broker: _BrokerText | None = None
    vhost: _BrokerText | None = None
    name: _BrokerText | None = None
    pattern: _BrokerText | None = None
    include: _Patterns = []
    exclude: _Patterns = []
    work_queues_only: WorkQueuesOnly = False
    team: _BrokerText | None = None
    top: Annotated[int, Field(ge=1, le=MOST_SERIES)] | None = None
    by: By = "max"
    order: Literal["highest", "lowest"] = "highest"
    skip: Literal["dlq"] | None = None
    sum: bool = False

    @model_validator(mode="before")
    @classmethod
    def _accept_listed_patterns(cls, data: object) -> object:
        return move_listed_patterns(data, "pattern")

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_fields(self.pattern or "", self.include, self.exclude, self.work_queues_only)

    @property
    def is_top_list(self) -> bool:
        return bool(self.top or self.team or self.sum) or not self.selection.is_everything

    @model_validator(mode="after")
    def _check_fields(self) -> Self:
        metrics = get_chartable_metrics(self.kind)
        if self.metric not in metrics:
            typed = self.metric[:80].lower()
            containing = [name for name in metrics if typed in name]
            closest = ", ".join(get_close_matches(typed, containing, cutoff=0) or get_close_matches(typed, metrics))
            advice = f"Similar names: {closest}." if closest else "The manual lists all metrics."
            raise ValueError(f"Unknown {self.kind} metric “{self.metric:.80}”. {advice}")
        given = {field for field in ("broker", "vhost", "name") if getattr(self, field) is not None}
        if not self.is_top_list:
            if given != {"broker", *NAME_FIELDS[self.kind]}:
                fields = ", ".join(f"`{field}`" for field in ("broker", *NAME_FIELDS[self.kind]))
                raise ValueError(f"For one {self.kind}, set exactly {fields}. For several, set `top` or `pattern`.")
        elif self.sum and self.top:
            raise ValueError("A sum covers all matches. Remove `top`.")
        elif "name" in given:
            raise ValueError("A list has no `name`. Use `pattern`.")
        elif "vhost" in given and self.kind not in {Kind.QUEUE, Kind.EXCHANGE}:
            raise ValueError("Only lists of queues and exchanges can have a `vhost`.")
        elif self.work_queues_only and self.kind is not Kind.QUEUE:
            raise ValueError("Only lists of queues can have `work_queues_only`.")
        elif self.team and self.kind in {Kind.NODE, Kind.BROKER}:
            raise ValueError("Only lists of queues, exchanges and vhosts can have a `team`.")
        return self


class PanelDocument(_Document):
    """A chart, a number tile or a list of open problems."""

    title: _Title = ""
    series: list[SeriesDocument] = []
    compare: Literal["day", "week"] | None = None
    step: Duration = 0
    show: Literal["chart", "number"] = "chart"
    warning: _Limit = ""
    critical: _Limit = ""
    below: bool = False
    usual: bool = False
    problems: Area | None = None
    team: _BrokerText | None = None

    @model_validator(mode="after")
    def _check_fields(self) -> Self:
        if self.problems:
            if extra := sorted(self.model_fields_set - {"title", "problems", "team"}):
                raise ValueError(f"A panel with `problems` can’t have `{extra[0]}`.")
        elif not self.series:
            raise ValueError("A panel needs `series` or `problems`.")
        elif self.team:
            raise ValueError("Set `team` on a series. Only a panel with `problems` has its own.")
        return self


class DashboardDocument(_Document):
    """A dashboard, with its panels in order."""

    name: _Title
    panels: list[PanelDocument] = Field(max_length=MAX_PANELS)

    @model_validator(mode="after")
    def _check_name(self) -> Self:
        if not self.name:
            raise ValueError("Enter a name.")
        return self
