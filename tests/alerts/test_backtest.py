"""Tests for backtesting rules against stored history."""

import numpy as np
import pytest

from brokers.alerts.backtest import load_backtest_objects, run_backtest
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.selection import RuleScope
from brokers.metrics.series.metrics import Kind
from brokers.registry.slots import ObjectIndex
from tests.alerts.histories import EVERY_MS, START, declare, make_rule, poll
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def test_backtest_without_history_finds_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("brokers.alerts.backtest.FEW", 1)
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    rule = compile_rule(make_rule(measure="growth", above=1))
    assert run_backtest(rule, broker, ObjectIndex(broker.id), START, START + 60_000) == []
    directory = load_backtest_objects(RuleScope(Kind.QUEUE), broker.id, START, START + 240 * EVERY_MS)
    assert run_backtest(rule, broker, directory, START, START + 60_000) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "measure", ["ready", *(pytest.param(name, marks=pytest.mark.slow) for name in ("growth", "publish_rate"))]
)
def test_backtest_matches_live_evaluation(monkeypatch: pytest.MonkeyPatch, measure: str) -> None:
    broker = make_broker()
    names = [f"q{number}" for number in range(20)]
    declare(broker, names)
    rule = make_rule(measure=measure, above={"ready": 500, "growth": 200, "publish_rate": 60}[measure], for_ms=15_000)
    chance = np.random.default_rng(7)
    ready, published = np.full(20, 400.0), np.zeros(20)
    first = None
    for place in range(240):
        if place % 50 in {30, 31, 32, 33}:  # polling fails now and then
            continue
        ready = np.maximum(ready + chance.normal(0, 60, 20), 0)
        published = published + chance.uniform(0, 600, 20)
        poll(broker, place, ready=ready, unacked=np.zeros(20), published=published)
        evaluate_rules(broker.id)
        first = first or START + place * EVERY_MS
    directory = load_backtest_objects(RuleScope(Kind.QUEUE), broker.id, START, START + 240 * EVERY_MS)
    rows = Alert.objects.filter(fired_ms__isnull=False).order_by("fired_ms", "slot")
    written = list(rows.values_list("slot", "fired_ms", "ended_ms"))
    assert len(written) > 3
    for few, span_ms in ((250, 3_600_000), (5, 61_000)):
        monkeypatch.setattr("brokers.alerts.backtest.FEW", few)
        monkeypatch.setattr("brokers.alerts.backtest.SPAN_MS", span_ms)
        found = run_backtest(compile_rule(rule), broker, directory, first - 1, START + 240 * EVERY_MS)
        assert [(one.slot, one.fired_ms, one.ended_ms) for one in found] == written, (few, span_ms)


def test_backtest_reports_peak_of_unresolved_alert() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    for place, ready in enumerate((610, 3880, 2000)):
        poll(broker, place, ready=[ready])
    directory = load_backtest_objects(RuleScope(Kind.QUEUE), broker.id, START, START + 240 * EVERY_MS)
    [one] = run_backtest(compile_rule(make_rule(above=100)), broker, directory, START - 1, START + 3 * EVERY_MS)
    assert (one.fired_ms, one.ended_ms, one.peak) == (START, None, 3880)
