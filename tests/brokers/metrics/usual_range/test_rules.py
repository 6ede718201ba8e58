"""Alert rules on the usual range."""

from itertools import groupby

import pytest
from pydantic import ValidationError

from brokers.alerts.backtest import run_backtest
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.alerts.text import words
from brokers.alerts.text.effective_threshold import describe_effective_threshold, describe_noise_floor
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from tests.alerts.histories import EVERY_MS, START, declare, make_rule, poll
from tests.alerts.rule_states import list_rule_states
from tests.brokers.metrics.usual_range.weeks import store_weeks
from tests.support.builders import append_snapshot, snapshot_queue

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop():
    broker = Broker.objects.create(name="shop", management_url="http://127.0.0.1:9")
    declare(broker, ["orders", "reports", "idle", "new"])
    return broker


def test_alert_fires_when_publishing_stops(shop):
    store_weeks(shop, START, publish_rate=[[20, 20, 0]])
    document = next(template.document for template in TEMPLATES if template.document.name == "Publishers went silent")
    rule = document_to_rule(document)
    rule.changed_ms = 1
    rule.save()
    for number in range(160):
        poll(shop, number, published=[min(number, 5) * 100, number * 100, 0, 0])
        if number % 20 in {0, 19}:
            evaluate_rules(shop.id)

    alert = Alert.objects.get(state="firing")
    assert alert.object == "orders"
    assert "publish rate 0% of usual, below 10% of usual" in words.describe_firing_alert(alert, alert.fired_ms)
    directory = ObjectIndex(shop.id)
    directory.refresh()
    episodes = run_backtest(compile_rule(rule), shop, directory, START, START + 160 * EVERY_MS)
    assert [(episode.object, episode.fired_ms) for episode in episodes] == [("orders", alert.fired_ms)]


@pytest.mark.slow
def test_silent_publisher_alert_resolves_when_bursts_resume(shop):
    store_weeks(shop, START, publish_rate=[[1, 0, 0]])
    rule = make_rule(measure="publish_rate", usual=True, below=0.1, clear=0.5, for_ms=600_000)
    states = []
    # After 12 silent minutes, a burst arrives every 3 minutes.
    for number in range(300):
        poll(shop, number, published=[max(0, number // 36 - 3) * 180, 0, 0, 0])
        if number % 12 == 0:
            evaluate_rules(shop.id)
            states.append(list_rule_states([rule], START)[0])
    assert [state for state, _ in groupby(states)] == [
        "Normal",
        "1 not firing yet",
        "1 firing",
        "1 recovering",
        "Normal",
    ]
    assert states.index("1 firing") == 10


def test_pause_shorter_than_the_rules_duration_does_not_fire(shop):
    store_weeks(shop, START, publish_rate=[[1, 0, 0]])
    make_rule(measure="publish_rate", usual=True, below=0.5, for_ms=300_000)
    for minute in range(15):
        queues = [snapshot_queue("shop", "orders", published=60 * min(minute, 7))]
        append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=START + minute * 60_000, cadence_ms=60_000)
        evaluate_rules(shop.id)
    assert Alert.objects.get().fired_ms >= START + 12 * 60_000


def test_silent_publisher_is_detected_with_polls_two_minutes_apart(shop):
    store_weeks(shop, START, publish_rate=[[1, 0, 0]])
    make_rule(measure="publish_rate", usual=True, below=0.1, for_ms=600_000)
    for minute in range(0, 17, 2):
        queues = [snapshot_queue("shop", "orders", published=7)]
        append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=START + minute * 60_000, cadence_ms=120_000)
        evaluate_rules(shop.id)
    assert Alert.objects.get().fired_ms >= START + 600_000


def test_effective_threshold_includes_the_noise_floor(shop):
    store_weeks(shop, START, time_lag=[[8, 120, 0]])
    rule = make_rule(measure="time_lag", usual=True, above=10)
    assert describe_noise_floor(rule) == "Effective threshold: at least 10 min."
    assert [describe_effective_threshold(rule, shop.id, slot, START) for slot in (0, 1, 3)] == [
        "Effective threshold: 10 min.",
        "Effective threshold: 20 min.",
        "Inactive: no usual range yet.",
    ]
    poll(shop, 0, time_lag=[601, 1199, 599, 9999])
    evaluate_rules(shop.id)
    assert [alert.object for alert in Alert.objects.all()] == ["orders"]


def test_each_queue_is_compared_with_its_own_usual_depth(shop):
    store_weeks(shop, START, ready=[[100, 5000, 0]])
    make_rule(usual=True, above=3)
    poll(shop, 0, ready=[4000, 4000, 20, 4000])
    evaluate_rules(shop.id)
    assert list(Alert.objects.values_list("object", "value")) == [("orders", 40)]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"measure": "growth", "above": 2}, "has no usual range"),
        ({"above": 0.5}, "at least 1"),
        ({"below": 10}, "at most 100%"),
        ({"above": 2, "predict": "1h"}, "forecast"),
    ],
)
def test_invalid_rule_shows_a_helpful_error_message(fields, error):
    with pytest.raises(ValidationError, match=error):
        RuleDocument.model_validate({"name": "Unusual", "measure": "ready", "usual": True, **fields})
