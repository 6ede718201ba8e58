"""The chart editor's forms: the metric, a list or sum, and the display options."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from urllib.parse import quote

from brokers.metrics.series.metrics import Kind
from brokers.teams.models import Team
from dashboard.charts.plots.chart_metrics import (
    get_all_chartable_metrics,
    list_metric_choices,
    list_object_kinds_with_metric,
)
from dashboard.charts.plots.chart_url import (
    ALL_BROKERS,
    BYS,
    LONGEST,
    LONGEST_PATTERN,
    MOST_SERIES,
    MOST_TOPS,
    RANKED,
    TOO_MANY_NAMES,
    ChartUrl,
    TopRanking,
    parse_top_ranking,
)
from dashboard.charts.plots.limits import parse_limits
from dashboard.charts.queries.series_list import describe_list_scope
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.selection_form import PatternList, SelectionForm, build_selection_values
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.core.forms.search_select import SearchSelect

# Per broker.
_MOST_VHOSTS = 200
_INVALID_COUNT = f"A list must have 1 to {MOST_SERIES} series."


class MetricForm(Form):
    """The metric of the series to add."""

    measure = fields.OpenChoice("Metric", widget=SearchSelect)

    def __init__(self, chosen: str) -> None:
        super().__init__(None, initial={"measure": chosen}, auto_id="add-%s")
        self.fields["measure"].widget.choices = list_metric_choices(chosen)


class DisplayForm(Form):
    """A chart's thresholds and usual range, and its form on a dashboard. `address` is the result."""

    show_as = fields.Choice("Show on dashboards as", choices=[("chart", "Chart"), ("number", "Number")])
    side = fields.Choice("Thresholds flag values", choices=[("above", "Above"), ("below", "Below")])
    warning_at = fields.Text("Warning", example="None")
    critical_at = fields.Text("Critical", example="None")
    show_usual = fields.Checkbox("Shade the first series’ usual range")

    def __init__(self, data: Mapping[str, str] | None, address: ChartUrl) -> None:
        initial = {
            "show_as": "number" if address.is_number else "chart",
            "side": "below" if address.limits.below else "above",
            "show_usual": address.usual,
            **{f"{level}_at": text for level, text in address.limits.texts.items()},
        }
        super().__init__(data, initial=initial, auto_id="display-%s")
        self.address = address

    def clean(self) -> None:
        if self.errors:
            return
        data, metric = self.cleaned_data, self.address.first_metric
        try:
            limits = parse_limits(metric, data["warning_at"], data["critical_at"], below=data["side"] == "below")
            is_number = data["show_as"] == "number"
            self.address = replace(self.address, limits=limits, usual=data["show_usual"], is_number=is_number)
            self.address.check_number()
        except ValueError as error:
            self.add_error(None, str(error))


class ListForm(SelectionForm):
    """Edits the list `start` if it is on the chart and `is_edit` is set. Otherwise, `start` only supplies defaults."""

    top: TopRanking

    top_of = fields.OpenChoice("Objects")
    include = PatternList("Names", example="All, or orders.*, billing", mono=True, longest=LONGEST_PATTERN)
    exclude = PatternList("Except", example="None, or *.test", mono=True, longest=LONGEST_PATTERN)
    top_team = fields.OpenChoice("Team")
    top_measure = fields.OpenChoice("Metric", widget=SearchSelect)
    top_sum = fields.Checkbox("Sum all matches")
    top_n = fields.WholeNumber(
        "Show top",
        required=True,
        min_value=1,
        max_value=MOST_SERIES,
        error_messages=dict.fromkeys(("required", "invalid", "min_value", "max_value"), _INVALID_COUNT),
    )
    top_by = fields.OpenChoice("Rank by", choices=[(name, word.capitalize()) for name, word in BYS.items()])
    top_lowest = fields.Checkbox("Lowest values first")
    top_skip_dlq = fields.Checkbox("Skip dead-letter queues")

    def __init__(
        self,
        data: Mapping[str, str] | None,
        address: ChartUrl,
        start: TopRanking,
        brokers: Sequence[VisibleBrokerState],
        teams: Sequence[Team],
        *,
        is_edit: bool,
    ) -> None:
        initial = {
            "top_of": _format_scope(start.kind, start.broker_id, start.vhost),
            **build_selection_values(start.selection),
            "top_team": start.team,
            "top_measure": start.measure,
            "top_sum": start.is_sum,
            "top_n": MOST_SERIES if start.is_sum else start.number,
            "top_by": start.by,
            "top_lowest": start.lowest,
            "top_skip_dlq": start.skip_dlq,
        }
        super().__init__(data, initial=initial)
        self.address, self.start, self.is_edit = address, start, is_edit
        self.team_names = {str(start.team): "Unknown team"} if start.team else {}
        self.team_names |= {str(team.pk): team.name for team in teams}
        self.fields["top_of"].widget.choices = _list_scope_choices(brokers, start)
        self.fields["top_team"].widget.choices = [("", "Any"), *self.team_names.items()]
        self.fields["top_measure"].widget.choices = list_metric_choices(start.measure)

    def clean(self) -> None:
        data = self.cleaned_data
        kind, team = data.get("top_of", "").partition(":")[0], data.get("top_team")
        metric = get_all_chartable_metrics().get(data.get("top_measure", ""))
        if metric and kind in RANKED and kind not in list_object_kinds_with_metric(metric.name):
            self.add_error("top_measure", f"{metric.word} is not available for {kind}s.")
        if team and team not in self.team_names:
            self.add_error("top_team", "This team doesn’t exist, or you don’t have access to it.")
        elif team and kind in {Kind.NODE, Kind.BROKER}:
            self.add_error("top_team", f"Teams don’t own {kind}s. Select Any.")
        if not self.is_edit and len(self.address.tops) >= MOST_TOPS:
            self.add_error(None, f"A chart can have at most {MOST_TOPS} lists. Remove one first.")
        if self.errors:
            return
        try:
            top = parse_top_ranking(
                [str(data["top_n"]), data["top_measure"], data["top_by"], *data["top_of"].split(":")]
            )
            top = top.as_sum() if data["top_sum"] else replace(top, lowest=data["top_lowest"])
        except ValueError as error:
            self.add_error(None, str(error))
        else:
            self.top = replace(
                top,
                selection=replace(self.selection, work_queues_only=data["work_queues_only"] and top.kind is Kind.QUEUE),
                team=int(team) if team else None,
                skip_dlq=data["top_skip_dlq"] and top.kind is Kind.QUEUE,
            )
            if len(self.top.url_param_value) > LONGEST:
                self.add_error("include", TOO_MANY_NAMES)

    def build_chart_url(self) -> ChartUrl:
        """Return the chart with the list added or replaced."""
        if not self.is_edit:
            return self.address.with_top_ranking(self.top)
        return replace(self.address, tops=tuple(self.top if top == self.start else top for top in self.address.tops))


def _format_scope(kind: Kind, broker_id: int | None, vhost: str | None = None) -> str:
    scope = f"{kind.value}:{broker_id or ALL_BROKERS}"
    return scope if vhost is None else f"{scope}:{quote(vhost, safe='')}"


def _list_scope_choices(
    brokers: Sequence[VisibleBrokerState], start: TopRanking
) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return the choices grouped by broker. They always include the scope of `start`, so that saving keeps it."""
    sees_nodes = any(broker.sees_all_vhosts for broker in brokers)
    scopes: dict[int | None, list[tuple[Kind, str | None]]] = {
        None: [(kind, None) for kind in RANKED if sees_nodes or kind is not Kind.NODE]
    }
    for broker in brokers:
        kinds = (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST, *([Kind.NODE] if broker.sees_all_vhosts else []))
        scopes[broker.id] = [(kind, None) for kind in kinds]
        scopes[broker.id] += [(kind, vhost.name) for vhost in broker.vhosts[:_MOST_VHOSTS] for kind in kinds[:2]]
    scopes.setdefault(start.broker_id, []).append((start.kind, start.vhost))
    names: dict[int | None, str] = {None: "All brokers", **{broker.id: broker.name for broker in brokers}}
    return [
        (
            names.get(broker_id, "Unknown broker"),
            [
                (_format_scope(kind, broker_id, vhost), describe_list_scope(kind, broker_id, vhost, brokers))
                for kind, vhost in dict.fromkeys(choices)
            ],
        )
        for broker_id, choices in scopes.items()
    ]
