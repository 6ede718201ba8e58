"""Tests for rules that fire when a broker stops responding."""

import itertools

import pytest

from brokers.alerts.due_check import list_unresponsive_broker_ids
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert
from brokers.alerts.values import broker_outages
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.models import Broker
from tests.alerts.histories import START, declare, list_changes, make_rule, poll
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def create_event(broker: Broker, second: int, kind: str) -> None:
    BrokerEvent.objects.create(broker=broker, at_ms=START + second * 1000, kind=kind, severity="critical", title="")


def test_pause_in_polling_is_not_an_outage(clock) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 0, ready=[0])
    evaluate_rules(broker.id)
    # No polls for 20 minutes.
    poll(broker, 240, ready=[0])
    evaluate_rules(broker.id)
    assert not Alert.objects.exists()
    # From here on, polls fail.
    create_event(broker, 3000, "unreachable")
    clock.freeze(START + 3_075_000)
    evaluate_rules(broker.id, silent=True)
    assert not Alert.objects.exists()
    clock.freeze(START + 3_085_000)
    evaluate_rules(broker.id, silent=True)
    assert Alert.objects.get().value == 70


def test_new_rule_fires_for_an_ongoing_outage(clock) -> None:
    broker = make_broker()
    create_event(broker, -200_000, "unreachable")
    PollState.objects.filter(broker=broker).update(failures=20_000)
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    assert list_unresponsive_broker_ids(START)
    clock.freeze(START)
    evaluate_rules(broker.id, silent=True)
    assert Alert.objects.get().state == "firing"


def test_paused_time_does_not_count_as_outage(clock) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    poll(broker, 0, ready=[0])
    evaluate_rules(broker.id)
    create_event(broker, 10, "unreachable")
    PollState.objects.filter(broker=broker).update(failures=2, last_tick_ms=START + 40_000)
    # Paused at 40 s. Rules are evaluated 50 minutes later, before the next poll.
    clock.freeze(START + 3_000_000)
    evaluate_rules(broker.id, silent=True)
    create_event(broker, 40, "unasked")
    create_event(broker, 3001, "back")
    poll(broker, 600, ready=[0])
    evaluate_rules(broker.id)
    assert not Alert.objects.exists()


def test_restarting_warren_during_an_outage_does_not_duplicate_alerts(clock) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=60_000)
    poll(broker, 0, ready=[0])
    evaluate_rules(broker.id)

    def evaluate_between(first: int, last: int) -> str:
        for second in range(first, last, 10):
            clock.freeze(START + second * 1000)
            evaluate_rules(broker.id, silent=True)
        return Alert.objects.get().state

    create_event(broker, 10, "unreachable")
    # Warren stops while the alert is pending, and runs again 50 minutes later.
    assert evaluate_between(20, 110) == "pending"
    create_event(broker, 100, "unasked")
    create_event(broker, 3000, "unreachable")
    assert broker_outages.get_downtime_seconds(broker.id, START + 3_010_000) == 100
    assert evaluate_between(3010, 3040) == "pending"
    assert evaluate_between(3040, 3100) == "firing"
    # A restart while the alert is firing doesn't resolve it.
    create_event(broker, 3100, "unasked")
    create_event(broker, 9000, "unreachable")
    assert evaluate_between(9010, 9200) == "firing"
    create_event(broker, 9200, "back")
    for place in range(1840, 1860):
        poll(broker, place, ready=[0])
        evaluate_rules(broker.id)
    assert [(one.state, one.fired_ms > START + 3_000_000) for one in Alert.objects.all()] == [("ended", True)]


def test_outage_alert_resolves_despite_a_polling_gap(clock) -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 0, ready=[0])
    evaluate_rules(broker.id)
    create_event(broker, 10, "unreachable")
    for second in range(20, 400, 10):
        clock.freeze(START + second * 1000)
        evaluate_rules(broker.id, silent=True)
    create_event(broker, 400, "back")
    for place in (80, 400, 401):
        poll(broker, place, ready=[0])
        evaluate_rules(broker.id)
    assert Alert.objects.get().state == "ended"


def test_long_outage_is_sampled_every_five_minutes() -> None:
    broker, day = make_broker(), 86_400
    create_event(broker, -30 * day, "unreachable")
    found = list(broker_outages.iter_downtime_samples(broker.id, START - 30 * day * 1000, START))
    assert len(found) < 10_000
    assert max(after[0] - before[0] for before, after in itertools.pairwise(found)) == 300_000
    assert broker_outages.get_downtime_seconds(broker.id, START) == 30 * day


def test_outage_alert_resolves_when_polls_resume(clock) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60, for_ms=30_000)
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    create_event(broker, 0, "unreachable")
    for second in range(20, 140, 10):
        clock.freeze(START + second * 1000)
        evaluate_rules(broker.id, silent=True)
    alert = Alert.objects.get(rule__measure="staleness")
    assert (alert.state, alert.fired_ms) == ("firing", START + 100_000)
    assert Alert.objects.get(rule__measure="ready").state == "firing"
    create_event(broker, 150, "back")
    for place in range(30, 45):
        poll(broker, place, ready=[200])
        evaluate_rules(broker.id)
    alert.refresh_from_db()
    assert alert.state == "ended"
    assert [after for name, *_, after in list_changes() if name == "orders"] == ["firing"]


def test_future_timestamps_do_not_hide_an_outage(clock) -> None:
    broker = make_broker("ahead")
    declare(broker, ["orders"])
    make_rule(name="No answer", measure="staleness", kind="broker", above=60)
    poll(broker, 17_280, ready=[0])
    evaluate_rules(broker.id)
    create_event(broker, 100, "unreachable")
    for now in (START + 3_600_000, START + 3_630_000):
        PollState.objects.update(failures=50, last_tick_ms=now)
        clock.freeze(now)
        evaluate_rules(broker.id, silent=True)
        assert Alert.objects.count() == 1
