"""Rules on how long a broker has not answered: what counts as silence, and when it is over."""

from __future__ import annotations

import itertools

import pytest

from brokers.alerts import broker_outages
from brokers.alerts.due_check import any_silent
from brokers.alerts.evaluate import evaluate
from brokers.alerts.models import Alert
from brokers.collect.models import BrokerEvent, PollState
from brokers.registry.models import Broker
from tests.alerts.histories import START, changes, declare, make_rule, poll
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def event(broker: Broker, second: int, kind: str) -> None:
    BrokerEvent.objects.create(broker=broker, at_ms=START + second * 1000, kind=kind, severity="critical", sentence="")


def test_a_pause_is_no_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 0, ready=[0])
    evaluate(broker.id)
    # Nobody asked for 20 minutes.
    poll(broker, 240, ready=[0])
    evaluate(broker.id)
    assert not Alert.objects.exists()
    # From here on it was asked, and did not answer.
    event(broker, 3000, "unreachable")
    monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda: START + 3_075_000)
    evaluate(broker.id, silent=True)
    assert not Alert.objects.exists()
    monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda: START + 3_085_000)
    evaluate(broker.id, silent=True)
    assert Alert.objects.get().value == 70


def test_a_broker_that_has_been_silent_for_days_fires_with_a_new_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    event(broker, -200_000, "unreachable")
    PollState.objects.filter(broker=broker).update(failures=20_000)
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    assert any_silent(START)
    monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda: START)
    evaluate(broker.id, silent=True)
    assert Alert.objects.get().state == "firing"


def test_time_in_which_nobody_asked_is_no_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    poll(broker, 0, ready=[0])
    evaluate(broker.id)
    event(broker, 10, "unreachable")
    PollState.objects.filter(broker=broker).update(failures=2, last_tick_ms=START + 40_000)
    # Paused at 40 s. Somebody looks 50 minutes later, before the broker is asked again.
    monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda: START + 3_000_000)
    evaluate(broker.id, silent=True)
    event(broker, 40, "unasked")
    event(broker, 3001, "back")
    poll(broker, 600, ready=[0])
    evaluate(broker.id)
    assert not Alert.objects.exists()


def test_a_broker_that_is_silent_after_a_pause_too_fires_once(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    poll(broker, 0, ready=[0])
    evaluate(broker.id)

    def until(first: int, last: int) -> str:
        for second in range(first, last, 10):
            monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda second=second: START + second * 1000)
            evaluate(broker.id, silent=True)
        return Alert.objects.get().state

    event(broker, 10, "unreachable")
    # Warren stops while the alert is pending, and runs again 50 minutes later.
    assert until(20, 110) == "pending"
    event(broker, 100, "unasked")
    event(broker, 3000, "unreachable")
    assert broker_outages.seconds(broker.id, START + 3_010_000) == 100
    assert until(3010, 3040) == "pending"
    assert until(3040, 3100) == "firing"
    # The same while it fires: nothing ended.
    event(broker, 3100, "unasked")
    event(broker, 9000, "unreachable")
    assert until(9010, 9200) == "firing"
    event(broker, 9200, "back")
    for place in range(1840, 1860):
        poll(broker, place, ready=[0])
        evaluate(broker.id)
    assert [(one.state, one.fired_ms > START + 3_000_000) for one in Alert.objects.all()] == [("ended", True)]


def test_an_alert_ends_where_nobody_looked_after_the_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 0, ready=[0])
    evaluate(broker.id)
    event(broker, 10, "unreachable")
    for second in range(20, 400, 10):
        monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda second=second: START + second * 1000)
        evaluate(broker.id, silent=True)
    event(broker, 400, "back")
    for place in (80, 400, 401):
        poll(broker, place, ready=[0])
        evaluate(broker.id)
    assert Alert.objects.get().state == "ended"


def test_a_long_outage_is_tested_at_few_moments() -> None:
    broker, day = make_broker(), 86_400
    event(broker, -30 * day, "unreachable")
    found = list(broker_outages.moments(broker.id, START - 30 * day * 1000, START))
    assert len(found) < 10_000
    assert max(after[0] - before[0] for before, after in itertools.pairwise(found)) == 300_000
    assert broker_outages.seconds(broker.id, START) == 30 * day


def test_a_silent_broker_fires_and_ends_with_its_next_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=30_000)
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    event(broker, 0, "unreachable")
    for second in range(20, 140, 10):
        monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda second=second: START + second * 1000)
        evaluate(broker.id, silent=True)
    alert = Alert.objects.get(rule__measure="staleness")
    assert (alert.state, alert.fired_ms) == ("firing", START + 100_000)
    assert Alert.objects.get(rule__measure="ready").state == "firing"
    event(broker, 150, "back")
    for place in range(30, 45):
        poll(broker, place, ready=[200])
        evaluate(broker.id)
    alert.refresh_from_db()
    assert alert.state == "ended"
    assert [after for name, *_, after in changes() if name == "orders"] == ["firing"]


def test_an_outage_fires_while_the_newest_figures_lie_in_the_future(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker("ahead")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 17_280, ready=[0])
    evaluate(broker.id)
    event(broker, 100, "unreachable")
    for now in (START + 3_600_000, START + 3_630_000):
        PollState.objects.update(failures=50, last_tick_ms=now)
        monkeypatch.setattr("brokers.alerts.evaluate.now_ms", lambda now=now: now)
        evaluate(broker.id, silent=True)
        assert Alert.objects.count() == 1
