"""Every value that Warren prints parses back to itself, within its rounding."""

import datetime as dt
import json
import random
import re
from collections.abc import Callable
from decimal import Decimal
from pkgutil import resolve_name
from zoneinfo import ZoneInfo

import pytest
from django.utils import dateformat
from playwright.sync_api import Page

from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument
from brokers.alerts.text.words import format_metric_value
from brokers.core import clock
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.core.units.plurals import format_count_with_noun
from brokers.core.units.quantities import parse_quantity
from brokers.core.units.times import parse_date, parse_time_ms
from brokers.metrics.registry import list_metrics
from brokers.metrics.series.metrics import Kind
from dashboard.alerts.queries.thresholds import format_metric_value_compactly, get_threshold_unit
from tests.shell.live.conftest import bare_page
from tests.support.cases import all_cases

__all__ = ["bare_page"]

# The functions in dashboard.formats, by unit.
SHARED = {
    "messages": "count queue_count exact_count signed_change unabbreviated_change",
    "/s": "rate per_second exact_rate",
    "ratio": "percent",
    "bytes": "size exact_size",
    "s": "lag drain_time duration elapsed_time",
}
SHARED_TIMES = {"time_with_seconds": 1000, "time_of_day": 60_000, "full_time": 1000}
FRACTIONAL = {
    **{f"brokers.core.text.formats:format_{name}": unit for unit, names in SHARED.items() for name in names.split()},
    "brokers.core.units.numbers:format_number": "messages",
    "dashboard.core.csv_format:format_csv_number": "/s",
    "brokers.alerts.text.words:format_ratio_to_baseline": "ratio",
    "brokers.core.text.wording:format_milliseconds": "ms",
    "brokers.detection.analysis.failure_text:format_period": "s",
    "brokers.status.text.overflow:format_loss_rate": "/s",
}
WHOLE = {
    "brokers.polling.disk:_format_mebibytes": "bytes",
    "brokers.polling.pacing.plan_descriptions:_format_duration": "ms",
    "brokers.polling.snapshot.events:_format_duration": "ms",
    "brokers.polling.state:_format_duration": "ms",
    "brokers.messages.reading.queues.descriptions:_format_duration": "ms",
    "brokers.core.units.durations:format_rule_duration": "ms",
    "brokers.core.units.plurals:format_message_count": "messages",
    "dashboard.accounts.throttle:format_wait_time": "s",
    "dashboard.charts.plots.points:_format_interval": "ms",
    "brokers.status.text.dead_letter_routes:_format_ttl": "ms",
    "brokers.notifications.text.alert_lines:_format_consumer_count": "count",
    "brokers.notifications.text.alert_lines:_format_ready_message_count": "messages",
    "dashboard.access.queries.reviews.report_summary:format_observed_time": "ms",
    "dashboard.topology.queries.words:_format_duration": "ms",
}
UTC_TIMES = {
    "brokers.notifications.channels.alertmanager:_format_timestamp": 1000,
    "brokers.notifications.channels.webhook.template:_format_timestamp": 1000,
    "brokers.polling.clock_reset:format_utc_datetime": 60_000,
    "dashboard.core.api.schemas:format_timestamp": 1,
    "dashboard.core.csv_format:format_iso_timestamp": 1000,
}
WORDS = {"", "empty", "no consumers", "less than a minute"}


def generate_values(count: int) -> list[float]:
    """Return seeded values of every magnitude, and those at which a format changes."""
    rng = random.Random(57)
    edges = [0, 0.0004, 0.049, 0.095, 0.9996, 1, 1.125, 9.95, 59.5, 60, 99.95, 1000, 1023.5, 3600, 172_800, 1e7]
    return [*edges, *(float(f"{10 ** rng.uniform(-4, 13):.{rng.randint(1, 9)}g}") for _ in range(count))]


def assert_parses_back(text: str, unit: str, value: float) -> None:
    """Check that the error is at most one unit of the last printed digit."""
    if text in WORDS:
        return
    last = list(re.finditer(r"[0-9][0-9,.]*(?:e[+-]?[0-9]+)?", text))[-1]
    step = f"1e{Decimal(last[0].replace(',', '')).as_tuple().exponent}{text[last.end() :]}"
    assert abs(parse_quantity(text, unit) - value) <= parse_quantity(step, unit) + (1 + abs(value)) * 1e-9, (
        text,
        value,
    )


def test_every_shared_formatter_is_covered() -> None:
    names = {name.removeprefix("format_") for name in vars(formats) if name.startswith("format_")}
    assert names == {*" ".join(SHARED.values()).split(), *SHARED_TIMES, "display_name"}


@pytest.mark.parametrize("count", [30, pytest.param(2000, marks=pytest.mark.slow)])
@all_cases("name, unit", (FRACTIONAL | WHOLE).items())
def test_printed_quantities(name: str, unit: str, count: int) -> None:
    write = resolve_name(name)
    for value in generate_values(count):
        number = round(value) if name in WHOLE else value
        assert_parses_back(write(number), unit, number)
        if name in FRACTIONAL and unit in {"messages", "bytes"}:
            assert_parses_back(write(-number), unit, -number)


@pytest.mark.parametrize("count", [30, pytest.param(2000, marks=pytest.mark.slow)])
def test_printed_counts_with_nouns(count: int) -> None:
    for number in map(round, generate_values(count)):
        for write in (format_count_with_noun, format_quantity):
            assert_parses_back(write(number, "message"), "messages", number)


def test_printed_shares_of_a_failure_group() -> None:
    write = resolve_name("dashboard.messages.queries.group_page:format_percent")
    for share in (value for value in generate_values(500) if value <= 1):
        assert_parses_back(write(share), "ratio", share)


@pytest.mark.slow
def test_values_in_notifications_work_as_thresholds() -> None:
    metrics = [(kind, spec) for kind in Kind for spec in list_metrics(kind) if spec.unit not in {"flag", "code"}]
    for kind, spec in metrics:
        rule, scale = Rule(kind=kind, measure=spec.name), get_threshold_unit(kind, spec.name)
        for value in (value for value in generate_values(60) if spec.unit != "ratio" or value <= 1):
            assert scale.parse_input(scale.format_for_input(value)) == pytest.approx(value)
            for text in {
                format_metric_value(rule, value),
                format_metric_value_compactly(kind, spec.name, value),
            } - WORDS:
                assert_parses_back(text, spec.unit, value)
                document = RuleDocument.model_validate({"name": "x", "kind": kind, "measure": spec.name, "above": text})
                assert document.above == scale.parse_input(text) == pytest.approx(parse_quantity(text, spec.unit))


def test_printed_times() -> None:
    rng = random.Random(57)
    for _ in range(150):
        zone = ZoneInfo(rng.choice(["UTC", "Europe/Berlin", "America/St_Johns", "Asia/Kathmandu"]))
        at_ms = clock.now_ms() + rng.choice([-1, 1]) * round(10 ** rng.uniform(3, 11.5))
        at = dt.datetime.fromtimestamp(at_ms / 1000, zone)
        texts = {getattr(formats, f"format_{name}")(at_ms, zone): step for name, step in SHARED_TIMES.items()}
        for text, step in (texts | {dateformat.format(at, "j M Y H:i"): 60_000}).items():
            assert 0 <= at_ms - parse_time_ms(text, zone, latest=bool(at.fold)) < step, text
        for name, step in UTC_TIMES.items():
            assert 0 <= at_ms - parse_time_ms(resolve_name(name)(at_ms)) < step, name
        assert {parse_date(dateformat.format(at, shape)) for shape in ("j M Y", "M j, Y")} == {at.date()}


@pytest.mark.slow
@pytest.mark.browser
def test_values_printed_by_javascript(bare_page: Callable[..., Page]) -> None:
    units = {"flow": "/s", "bytes": "bytes", "seconds": "s", "share": "ratio", "count": "messages"}
    printed = bare_page("", script="charts/axis.js").evaluate(
        """async ([kinds, values]) => {
            const { formatter } = await import('/static/js/charts/words.js');
            const { axisFor } = await import('/static/js/charts/axis.js');
            const { duration } = await import('/static/js/core/duration.js');
            return JSON.stringify(values.flatMap((value) => kinds.flatMap((kind) => {
                const { ticks, texts } = axisFor(kind, value, 1);
                return [
                    ...[value, -value].map((signed) => [kind, formatter(kind)(signed), signed]),
                    ...ticks.map((tick, index) => [kind, texts[index], tick]),
                ];
            }).concat([['seconds', duration(value), value]])));
        }""",
        [list(units), generate_values(500)],
    )
    rows = json.loads(printed)
    assert len(rows) > 10_000
    for kind, text, value in rows:
        assert_parses_back(text, units[kind], value)
