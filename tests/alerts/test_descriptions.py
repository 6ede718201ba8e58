"""Tests for the text that describes alerts and rules."""

from typing import Any

from brokers.alerts.models import Alert, Rule
from brokers.alerts.text import words
from brokers.alerts.text.rule_descriptions import (
    ConditionText,
    describe_condition_with_duration,
    format_rule_condition,
)
from brokers.metrics.registry import list_metrics
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from tests.support.cases import all_cases

MINUTE = 60_000


def build_alert(kind: str, measure: str, value: float | None, name: str = "q", vhost: str = "/", **rule: Any) -> Alert:
    if not rule:
        rule = {"above": 1.0}
    return Alert(
        rule=Rule(kind=kind, measure=measure, **rule),
        broker=Broker(name="shop"),
        kind=kind,
        object=name,
        vhost=vhost,
        value=value,
        peak=value,
        began_ms=MINUTE,
        ended_ms=6 * MINUTE,
    )


@all_cases(
    ("found", "line"),
    [
        (
            build_alert("queue", "time_lag", 794, above=120),
            "q on shop: consumer lag 13 min 14 s, above 2 min for 2 min",
        ),
        (
            build_alert("queue", "ready", 12_345, vhost="pay", above=1000),
            "q in pay on shop: ready 12,345 messages, above 1,000 messages for 2 min",
        ),
        (build_alert("queue", "consumer_state", 5, states=["stopped"]), "q on shop: no consumers for 2 min"),
        (build_alert("queue", "drain_time", 1e300, above=3600), "q on shop: drain time never, above 1 h for 2 min"),
        (
            build_alert("node", "disk_free", 5e9, "rabbit@a", "", below=2e10, predict_ms=24 * 60 * MINUTE),
            "rabbit@a on shop: disk free predicted to reach 4.7 GiB in 24 h, below 19 GiB for 2 min",
        ),
        (build_alert("node", "running", 0, "rabbit@a", "", below=1), "rabbit@a on shop: the node is down, for 2 min"),
        (
            build_alert("node", "disk_alarm", 1, "rabbit@a", "", above=0),
            "rabbit@a on shop: disk alarm, publishers are blocked, for 2 min",
        ),
        (build_alert("broker", "staleness", 62, "shop", "", above=60), "shop: no response for 3 min"),
        (
            build_alert("exchange", "unroutable_rate", 4.2, "", "pay", above=0),
            "the default exchange in pay on shop: unroutable 4.2/s, above 0/s for 2 min",
        ),
        (
            build_alert("vhost", "queues", 700, "pay", "", above=500),
            "vhost pay on shop: queues 700, above 500 for 2 min",
        ),
    ],
)
def test_firing_alert_is_described_in_one_line(found: Alert, line: str) -> None:
    assert words.describe_firing_alert(found, 3 * MINUTE) == line


def test_resolved_alert_is_described_in_one_line() -> None:
    found = build_alert("queue", "time_lag", 1204, above=120)
    assert words.describe_resolved_alert(found) == "q on shop: resolved after 5 min; peak consumer lag 20 min 4 s"
    found.ended_by = "gone"
    assert words.describe_resolved_alert(found) == "q on shop: deleted"
    found.ended_by = "changed"
    assert words.describe_resolved_alert(found) == "q on shop: the rule was changed or disabled"
    # A predicted value is not shown as a peak.
    found = build_alert("node", "disk_margin", -0.4, "rabbit@a", "", below=1, predict_ms=24 * 60 * MINUTE)
    assert words.describe_resolved_alert(found) == "rabbit@a on shop: resolved after 5 min"


def test_outage_rule_description_includes_the_delay() -> None:
    assert (
        describe_condition_with_duration(Rule(kind="broker", measure="staleness", above=60, for_ms=MINUTE))
        == "no response for 2 min"
    )


def test_conditions_are_shown_as_expressions() -> None:
    ready = Rule(kind="queue", measure="ready", above=1000, for_ms=5 * MINUTE)
    assert format_rule_condition(ready) == ConditionText("Ready messages > 1,000", "5 min")
    disk = Rule(kind="node", measure="disk_margin", below=1, predict_ms=24 * 60 * MINUTE, for_ms=0)
    assert format_rule_condition(disk) == ConditionText(
        "Free disk space (24 h forecast) < 100% of the disk alarm limit", ""
    )
    closed = Rule(kind="broker", measure="vhosts_closed", above=0, for_ms=MINUTE)
    assert format_rule_condition(closed) == ConditionText("Unreadable vhosts", "1 min")


@all_cases("kind", list(Kind))
def test_every_metric_has_an_alert_description(kind: Kind) -> None:
    for measure in list_metrics(kind):
        for value in (None, 0.0, 1.0, 0.25, 3e9, -1e300):
            if measure.unit == "code" and (value is None or not 0 <= value <= 5 or value % 1):
                continue
            found = build_alert(kind.value, measure.name, value)
            assert words.describe_firing_alert(found, 3 * MINUTE)
            assert words.describe_resolved_alert(found)
