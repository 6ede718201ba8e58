"""Rules on a broker's polls: what is written, once, whoever evaluates and however often."""

from __future__ import annotations

import pytest

from brokers.alerts import rule_storage, silences
from brokers.alerts.backtest import backtest
from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.evaluate import evaluate
from brokers.alerts.models import Alert, AlertPhase, Rule, Silence, Watch
from brokers.alerts.selection import RuleScope, Selections, slots_of
from brokers.collect.models import PollState
from brokers.leases import now_ms
from brokers.registry import slots
from brokers.registry.slots import Directory, ObjectName
from brokers.registry.unreachable_address import UnreachableAddress, note
from brokers.series.metrics import Kind
from dashboard.queries.alerts.lists import rule_rows
from tests.alerts.histories import EVERY_MS, START, changes, declare, make_rule, poll
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def test_it_writes_each_change_with_its_value() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100, for_ms=10_000)
    for place, ready in enumerate([5, 200, 300, 400, 400]):
        poll(broker, place, ready=[ready, 0])
        evaluate(broker.id)
    assert changes() == [("orders", 1, "", "pending"), ("orders", 3, "pending", "firing")]
    alert = Alert.objects.get()
    assert (alert.state, alert.value, alert.peak, alert.vhost) == (AlertPhase.FIRING, 400, 400, "shop")


def test_missed_polls_are_made_up_for_and_none_counts_twice() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100, for_ms=10_000)
    poll(broker, 0, ready=[5])
    evaluate(broker.id)
    for place in range(1, 6):
        poll(broker, place, ready=[200])
    for _ in range(3):
        evaluate(broker.id)
    assert changes() == [("orders", 1, "", "pending"), ("orders", 3, "pending", "firing")]


def test_it_goes_on_after_the_clock_was_set_back() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100, for_ms=10_000)
    for place in range(0, 60, 2):
        poll(broker, place, ready=[5, 200])
        evaluate(broker.id)
    # These polls lie between those of before.
    for place in range(11, 25, 2):
        poll(broker, place, ready=[200, 5])
        evaluate(broker.id)
    assert changes() == [
        ("mails", 0, "", "pending"),
        ("mails", 2, "pending", "firing"),
        ("orders", 11, "", "pending"),
        ("mails", 11, "firing", "recovering"),
        ("orders", 13, "pending", "firing"),
        ("mails", 23, "recovering", "ended"),
    ]


def test_a_poll_of_a_clock_that_was_a_day_ahead_holds_up_no_rule() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(measure="publish_rate", above=1000)
    for place in (0, 1, 2, 17_280, 3, 4, 5, 6):
        poll(broker, place, ready=[0], published=[0 if place < 5 else 100_000])
        evaluate(broker.id)
    assert changes() == [("orders", 5, "", "firing")]


def test_of_two_evaluations_of_the_same_poll_one_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    poll(broker, 1, ready=[5])
    before = Watch.objects.get()
    evaluate(broker.id)
    monkeypatch.setattr(Watch.objects, "get_or_create", lambda **_: (before, False))
    assert evaluate(broker.id) == 0
    assert [after for *_, after in changes()] == ["firing", "recovering"]


def test_a_deleted_queue_ends_its_alert() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    slots.describe(broker, Kind.QUEUE, {}, {0: START + EVERY_MS - 1})
    poll(broker, 1, ready=[0])
    evaluate(broker.id)
    alert = Alert.objects.get()
    assert (alert.state, alert.ended_by) == (AlertPhase.ENDED, "gone")


def test_a_queue_that_was_deleted_while_no_worker_ran_ends_its_alert() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100)
    poll(broker, 0, ready=[200, 0])
    evaluate(broker.id)
    slots.describe(broker, Kind.QUEUE, {}, {0: START + EVERY_MS - 1})
    poll(broker, 1, ready=[0, 0])
    directory = Directory(broker.id)  # of a new worker: it never knew the queue
    directory.refresh()
    assert 0 not in directory.by_slot[Kind.QUEUE]
    evaluate(broker.id, directory)
    assert Alert.objects.get().ended_by == "gone"


def test_a_changed_rule_begins_anew() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    rule.above = 150
    rule_storage.store(rule, "ada")
    assert Alert.objects.get().ended_by == "changed"
    poll(broker, 1, ready=[200])
    evaluate(broker.id)
    assert list(Alert.objects.order_by("id").values_list("state", flat=True)) == ["ended", "firing"]
    rule.note = "Call Ada."
    rule_storage.store(rule, "ada")
    assert Alert.objects.filter(state="firing").exists()


def test_open_alerts_take_the_new_severity_of_their_rule() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100, for_ms=60_000)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    rule.severity = "critical"
    rule_storage.store(rule, "ada")
    alert = Alert.objects.get()
    assert (alert.state, alert.severity) == ("pending", "critical")


def test_what_can_not_be_read_of_the_memory_is_taken_from_the_alerts() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    Watch.objects.update(memory=b"\xff\xff")
    poll(broker, 1, ready=[5])
    evaluate(broker.id)
    assert [after for *_, after in changes()] == ["firing", "recovering"]


def test_a_rule_on_a_measure_that_no_longer_exists_says_so() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=1, measure="of_yore")
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    assert "of_yore" in Rule.objects.get().error


def test_a_prediction_fires_between_full_minutes_and_is_over_again() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=10_000, predict_ms=3_600_000, for_ms=120_000)
    for minute in range(-60, 30):
        poll(broker, 12 * minute + 1, ready=[100 * (minute + 60)])
        evaluate(broker.id)
    assert [(before, after) for _, _, before, after in changes()][:2] == [("", "pending"), ("pending", "firing")]


def test_time_that_is_not_made_up_for_counts_for_no_alert() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100, for_ms=1_200_000)
    for place in (0, 1, 400, 401):  # nobody was there for 33 minutes
        poll(broker, place, ready=[200])
        evaluate(broker.id)
    assert Alert.objects.get().state == "pending"
    directory = Directory(broker.id, past=True)
    directory.refresh()
    assert backtest(compile_rule(rule), broker, directory, START - 1, START + 402 * EVERY_MS) == []


def test_a_rule_without_any_figure_has_no_data() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    for name, fields in {"all": {}, "none": {"object": "mails"}, "unknown": {"measure": "memory"}}.items():
        make_rule(name=name, above=1000, changed_ms=START, **fields)
    for place in range(3):
        poll(broker, place, ready=[200])
        evaluate(broker.id)
    for after_ms, said in ((60_000, ["Normal"] * 3), (1_505_000, ["Normal", "No data", "No data"])):
        assert [row.word for row in rule_rows(START + after_ms)] == said


def test_a_queue_that_is_no_dead_letter_queue_any_more_ends_its_alert() -> None:
    broker = make_broker()
    declare(broker, ["dlq"], dead_letters_of=("orders",))
    make_rule(above=100, dead_letters=True)
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    declare(broker, ["dlq"])
    poll(broker, 1, ready=[200])
    evaluate(broker.id)
    alert = Alert.objects.get()
    assert (alert.state, alert.ended_by) == (AlertPhase.ENDED, "rule")


def test_rules_and_silences_follow_a_broker_to_its_new_name() -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    named, other = make_rule(above=100, broker="prod"), make_rule(name="Other", above=100, broker="pr*")
    silences.silence(reason="Known", ends_ms=now_ms() + 60_000, by_whom="ann", broker="prod")
    poll(broker, 0, ready=[200])
    evaluate(broker.id)
    broker.name = "live"
    broker.save()
    rule_storage.rename_broker(broker, "prod")
    assert {alert.rule: alert.state for alert in Alert.objects.all()} == {named: "firing", other: "ended"}
    assert Rule.objects.get(pk=named.pk).broker == Silence.objects.get().broker == "live"


def test_selections_follow_queues_that_come_and_go() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    directory, held = Directory(broker.id), Selections()
    wanted = RuleScope(Kind.QUEUE, object="o*")
    directory.refresh()
    assert held.of(wanted, directory).tolist() == [0]
    slots.assign(broker, Kind.QUEUE, [ObjectName("shop", "old"), ObjectName("shop", "new")], START)
    slots.describe(broker, Kind.QUEUE, {}, {0: START})
    directory.refresh()
    assert held.of(wanted, directory).tolist() == slots_of(wanted, directory).tolist() == [2]


def test_what_a_stream_keeps_is_no_backlog_unless_a_rule_names_it() -> None:
    broker = make_broker()
    declare(broker, ["log"], type="stream")
    make_rule(name="all", measure="ready", above=1000)
    make_rule(name="named", measure="ready", above=1000, object="log")
    poll(broker, 0, ready=[9000])
    evaluate(broker.id)
    assert [alert.rule.name for alert in Alert.objects.all()] == ["named"]


def test_messages_wait_in_dead_letter_queues_without_an_alert_unless_a_rule_asks_for_them() -> None:
    broker = make_broker()
    declare(broker, ["dlq"], dead_letters_of=("orders",))
    make_rule(name="all", measure="time_lag", above=300)
    make_rule(name="named", measure="time_lag", above=300, object="*dlq")
    make_rule(name="letters", measure="time_lag", above=300, dead_letters=True)
    poll(broker, 0, time_lag=[9000])
    evaluate(broker.id)
    assert set(Alert.objects.values_list("rule__name", flat=True)) == {"named", "letters"}


def test_what_is_under_problems_has_a_rule_of_its_own() -> None:
    broker = make_broker()
    declare(broker, ["orders"], type="quorum", state="minority")
    make_rule(name="down", measure="down", above=0)
    make_rule(name="loses", measure="losing_messages", above=0, for_ms=30_000)
    poll(broker, 0, ready=[5])
    evaluate(broker.id)
    assert Alert.objects.get(rule__name="down").state == "firing"
    declare(broker, ["orders"], type="classic", state="running", arguments={"x-max-length": 100})
    full = {"ready": [100], "unacked": [0], "consumers": [0], "delivered": [0], "redelivered": [0]}
    for place in range(1, 30):
        poll(broker, place, published=[1000 * place], **full)
        evaluate(broker.id)
    states = dict(Alert.objects.values_list("rule__name", "state"))
    assert states == {"down": "ended", "loses": "firing"}


def test_a_management_address_that_does_not_answer_has_a_rule_though_another_node_does() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="away", measure="address_unreachable", kind="broker", above=0)
    poll(broker, 0, ready=[5])
    evaluate(broker.id)
    assert not Alert.objects.exists()
    polled = {"last_tick_ms": START + EVERY_MS, "last_ok_ms": START + EVERY_MS}
    PollState.objects.update_or_create(broker=broker, defaults=polled)
    note(broker, UnreachableAddress(1, "It refuses connections.", url="http://127.0.0.2:9"))
    poll(broker, 1, ready=[5])
    evaluate(broker.id)
    assert Alert.objects.get().state == "firing"
