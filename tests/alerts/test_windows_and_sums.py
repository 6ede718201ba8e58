"""Tests for rules that compare an average over a window, or a sum over the selection."""

import numpy as np
import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from hypothesis import given
from hypothesis import strategies as st

from brokers.alerts.backtest import load_backtest_objects, read_aggregate_history, run_backtest
from brokers.alerts.evaluation.aggregation import MovingAverage
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, Watch
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.text import words
from brokers.alerts.values.current_values import refresh_alert_values
from brokers.core.by_broker import clear_broker_caches
from brokers.metrics.series.metrics import Kind
from brokers.problems.broker_problems import load_broker_problems
from brokers.problems.wording import describe_problem
from brokers.registry import slots
from brokers.registry.selection import NameSelection
from dashboard.alerts.queries.rule_preview import preview_rule
from tests.alerts.histories import EVERY_MS, START, declare, list_changes, make_rule, poll
from tests.support.builders import make_broker

ONE = np.zeros(1, np.uint32)


def average(values, window_ms=20_000):
    moving = MovingAverage(window_ms, ONE)
    return [
        moving.add_sample(START + n * EVERY_MS, np.array([[value]], float)).item() for n, value in enumerate(values)
    ]


def backtest(rule, broker, polls):
    compiled, end_ms = compile_rule(rule), START + polls * EVERY_MS
    directory = load_backtest_objects(compiled.scope, broker.pk, START - 1, end_ms)
    return run_backtest(compiled, broker, directory, START - 1, end_ms)


def list_fired():
    return list(Alert.objects.exclude(fired_ms=None).order_by("fired_ms").values_list("fired_ms", "ended_ms"))


@given(st.lists(st.integers(0, 10**9), min_size=5, max_size=40))
def test_average_equals_the_mean_of_the_samples_in_the_window(values):
    assert average(values)[4:] == [sum(values[end - 4 : end]) / 4 for end in range(5, len(values) + 1)]


def test_average_is_unknown_until_half_of_the_window_has_data():
    assert np.isnan(average([8, 8, 8, np.nan, np.nan, np.nan, 2, 2, 2])).tolist() == [1, 1, 0, 1, 1, 1, 1, 1, 0]


def test_average_of_a_constant_is_that_constant_after_large_values():
    assert average([1e9 / 3] * 50 + [0.8] * 6)[-1] == pytest.approx(0.8, abs=1e-5)
    assert average([0.1] * 500)[-1] == 0.1
    assert average([1e9 / 3] * 50 + [0] * 6)[-1] == 0


def test_object_that_comes_back_starts_without_its_old_values():
    moving, both = MovingAverage(20_000, np.arange(2, dtype=np.uint32)), np.arange(2, dtype=np.uint32)
    for place in range(6):
        moving.add_sample(START + place * EVERY_MS, np.array([[1.0, 900.0]]))
    moving.set_objects(ONE)
    moving.add_sample(START + 6 * EVERY_MS, np.array([[1.0]]))
    moving.set_objects(both)
    results = [moving.add_sample(START + place * EVERY_MS, np.array([[1.0, 4.0]])) for place in range(7, 14)]
    assert [one[0].tolist() for one in results[2:]] == [[1, 4]] * 5


@pytest.mark.django_db
def test_bursts_are_judged_by_their_average():
    """300 messages arrive once a minute, which is 5 per second."""
    broker = make_broker()
    declare(broker, ["imports"])
    shared = {"measure": "publish_rate", "window_ms": 120_000, "for_ms": 30_000}
    busy = make_rule(name="Busy", above=1, **shared)
    make_rule(name="Quiet", below=1, **shared)
    for place in range(60):
        poll(broker, place, published=[place // 12 * 300])
        evaluate_rules(broker.id)
    alert = Alert.objects.exclude(fired_ms=None).get()
    assert (alert.rule, alert.state) == (busy, "firing")
    now_ms = START + 59 * EVERY_MS
    refresh_alert_values([alert], now_ms)
    assert "publish rate (2 min average) 5.0/s, above 1.0/s" in words.describe_firing_alert(alert, now_ms)
    assert "imports (5.0/s)" in preview_rule(busy, [broker], now_ms).current_matches_description


@pytest.mark.django_db
def test_chart_of_an_averaged_rate_counts_each_burst_once():
    broker = make_broker()
    declare(broker, ["imports"])
    for place in range(60):
        poll(broker, place, published=[place // 6 * 150])
    rule = compile_rule(make_rule(measure="publish_rate", above=1, window_ms=60_000))
    _, values = read_aggregate_history(rule, broker.pk, 0, START, START + 59 * EVERY_MS, 40)
    assert set(values[15:]) == {5}


@pytest.mark.django_db
@pytest.mark.parametrize("interruption", ["none", "restart", "missed polls"])
def test_live_average_matches_the_backtest(interruption):
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=50, window_ms=40_000, resolve_after_ms=0)
    for place, ready in enumerate([0] * 10 + [100] * 10 + [0] * 10):
        poll(broker, place, ready=[ready])
        if interruption == "restart":
            clear_broker_caches()
        if interruption != "missed polls" or place % 3 == 2:
            evaluate_rules(broker.id)
    expected = [(START + 14 * EVERY_MS, START + 23 * EVERY_MS)]
    assert list_fired() == expected
    assert [(one.fired_ms, one.ended_ms) for one in backtest(rule, broker, 30)] == expected


@pytest.mark.django_db
def test_new_rule_averages_the_history_that_already_exists():
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(name="Orders", object="orders", above=500, window_ms=60_000)
    for place in range(15):
        poll(broker, place, ready=[100, 100])
        evaluate_rules(broker.id)
    make_rule(name="Mails", object="mails", above=50, window_ms=60_000)
    poll(broker, 15, ready=[100, 0])
    evaluate_rules(broker.id)
    assert list_changes() == [("mails", 15, "", "firing")]


@pytest.mark.django_db
def test_averaged_ratio_is_the_ratio_of_the_totals():
    """A few redeliveries in a quiet moment don't outweigh the busy time."""
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(measure="redeliver_ratio", above=0.005, window_ms=120_000)
    delivered = np.cumsum([1000] * 12 + [10] * 14)
    redelivered = np.cumsum([0] * 12 + [10] * 14)
    for place in range(26):
        poll(broker, place, delivered=[delivered[place]], redelivered=[redelivered[place]])
    _, values = read_aggregate_history(compile_rule(rule), broker.pk, 0, START, START + 25 * EVERY_MS, 400)
    assert values[-1] == pytest.approx(140 / 10_140, rel=0.1)


@pytest.mark.django_db
def test_sum_has_one_alert_and_leaves_out_the_exclusions():
    broker = make_broker()
    declare(broker, ["orders", "mails", "notifications.sms"])
    rule = make_rule(above=100, sum=True, vhost="shop", selection=NameSelection(exclude=("notifications*",)))
    for place, ready in enumerate(([40, 40, 900], [60, 60, 900], [70, 60, 900])):
        poll(broker, place, ready=ready)
        evaluate_rules(broker.id)
    alert = Alert.objects.get()
    now_ms = START + 2 * EVERY_MS
    refresh_alert_values([alert], now_ms)
    assert (alert.kind, alert.object, alert.value, alert.fired_ms) == ("vhost", "shop", 130, START + EVERY_MS)
    assert "total ready 130 messages across all queues except notifications*" in words.describe_firing_alert(
        alert, now_ms
    )
    [simulated] = backtest(rule, broker, 3)
    assert (simulated.fired_ms, simulated.peak) == (alert.fired_ms, 130)
    assert "(130 messages)" in preview_rule(rule, [broker], now_ms).current_matches_description


@pytest.mark.django_db
def test_two_sums_on_one_broker_are_two_problems(clock):
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(name="Orders", object="o*", above=10, sum=True)
    make_rule(name="Mails", object="m*", above=10, sum=True)
    poll(broker, 0, ready=[20, 30])
    clock.freeze(START + 1000)
    evaluate_rules(broker.id)
    listed = load_broker_problems(broker, START + 1000)
    texts = dict(describe_problem(listed.facts, one) for one in listed.problems if one.alerts)
    assert texts.keys() == {"Orders", "Mails"}
    assert texts["Mails"].startswith("Total ready above 10 messages, across queues m*.")


@pytest.mark.django_db
def test_live_values_load_the_evaluation_state_once():
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    for name in ("orders", "mails"):
        make_rule(name=name, object=name, above=10, sum=True)
    poll(broker, 0, ready=[20, 30])
    evaluate_rules(broker.id)
    with CaptureQueriesContext(connection) as queries:
        problems = load_broker_problems(broker, START).problems
    assert {alert.aggregate for problem in problems for alert in problem.alerts} == {20, 30}
    assert sum(Watch._meta.db_table in query["sql"] for query in queries) == 1


@pytest.mark.django_db
def test_sum_does_not_resolve_because_a_queue_is_down():
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100, sum=True, resolve_after_ms=0)
    for place, (detail, ready) in enumerate([(b"{}", 500), (b'{"state":"down"}', np.nan), (b"{}", 0)]):
        slots.save_object_details_and_deletions(broker, Kind.QUEUE, {0: detail}, {})
        poll(broker, place, ready=[ready, 5])
        evaluate_rules(broker.id)
    assert [change[1:] for change in list_changes()] == [(0, "", "firing"), (2, "firing", "ended")]


@pytest.mark.django_db
def test_sum_resolves_when_its_last_queue_is_deleted():
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=10, sum=True)
    poll(broker, 0, ready=[20])
    evaluate_rules(broker.id)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {}, {0: START + 1})
    poll(broker, 1, ready=[])
    evaluate_rules(broker.id)
    assert words.get_ending(Alert.objects.get()) == "Nothing matches the rule anymore."
