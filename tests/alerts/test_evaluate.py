"""Tests for evaluating rules against a broker's polls."""

import pytest

from brokers.alerts.backtest import run_backtest
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, AlertPhase, Rule, Watch
from brokers.alerts.rules import rule_storage
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.selection import RuleMatchCache, RuleScope, find_matching_object_ids
from brokers.alerts.text.words import get_ending
from brokers.alerts.values.current_values import refresh_alert_values
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry import slots
from brokers.registry.selection import NameSelection
from brokers.registry.slots import ObjectIndex, ObjectName
from brokers.registry.unreachable_address import UnreachableAddress, save_unreachable_status
from tests.alerts.histories import EVERY_MS, START, declare, list_changes, make_rule, poll
from tests.alerts.rule_states import list_rule_states
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
BOTH = ["orders", "mails"]


def test_evaluation_records_each_state_change() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100, for_ms=10_000)
    for place, ready in enumerate([5, 200, 300, 400, 400]):
        poll(broker, place, ready=[ready, 0])
        evaluate_rules(broker.id)
    assert list_changes() == [("orders", 1, "", "pending"), ("orders", 3, "pending", "firing")]
    alert = Alert.objects.get()
    assert (alert.state, alert.value, alert.peak, alert.vhost) == (AlertPhase.FIRING, 400, 400, "shop")


def test_firing_alert_keeps_an_old_peak() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=5)
    for place, ready in ((0, 10), (1, 500), (2, 20), (40, 20)):
        poll(broker, place, ready=[ready])
        evaluate_rules(broker.id)
    alert = Alert.objects.get()
    refresh_alert_values([alert], START + 40 * EVERY_MS)
    assert (alert.value, alert.peak) == (20, 500)


def test_missed_polls_are_evaluated_exactly_once() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100, for_ms=10_000)
    poll(broker, 0, ready=[5])
    evaluate_rules(broker.id)
    for place in range(1, 6):
        poll(broker, place, ready=[200])
    for _ in range(3):
        evaluate_rules(broker.id)
    assert list_changes() == [("orders", 1, "", "pending"), ("orders", 3, "pending", "firing")]


def test_evaluation_continues_after_clock_moves_back() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100, for_ms=10_000)
    for place in range(0, 60, 2):
        poll(broker, place, ready=[5, 200])
        evaluate_rules(broker.id)
    # These timestamps fall between those of the earlier polls.
    for place in range(11, 25, 2):
        poll(broker, place, ready=[200, 5])
        evaluate_rules(broker.id)
    assert list_changes() == [
        ("mails", 0, "", "pending"),
        ("mails", 2, "pending", "firing"),
        ("orders", 11, "", "pending"),
        ("mails", 11, "firing", "recovering"),
        ("orders", 13, "pending", "firing"),
        ("mails", 23, "recovering", "ended"),
    ]


def test_rules_still_fire_after_a_poll_with_a_future_timestamp() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(measure="publish_rate", above=1000)
    for place in (0, 1, 2, 17_280, 3, 4, 5, 6):
        poll(broker, place, ready=[0], published=[0 if place < 5 else 100_000])
        evaluate_rules(broker.id)
    assert list_changes() == [("orders", 5, "", "firing")]


def test_concurrent_evaluations_write_a_change_once(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    poll(broker, 1, ready=[5])
    before = Watch.objects.get()
    evaluate_rules(broker.id)
    monkeypatch.setattr(Watch.objects, "get_or_create", lambda **_: (before, False))
    assert evaluate_rules(broker.id) == 0
    assert [after for *_, after in list_changes()] == ["firing", "recovering"]


def test_deleting_a_queue_resolves_its_alert() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {}, {0: START + EVERY_MS - 1})
    poll(broker, 1, ready=[0])
    evaluate_rules(broker.id)
    alert = Alert.objects.get()
    assert (alert.state, alert.ended_by) == (AlertPhase.ENDED, "gone")


def test_alert_resolves_if_its_queue_was_deleted_during_downtime() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    make_rule(above=100)
    poll(broker, 0, ready=[200, 0])
    evaluate_rules(broker.id)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {}, {0: START + EVERY_MS - 1})
    poll(broker, 1, ready=[0, 0])
    directory = ObjectIndex(broker.id)  # a new worker's directory, which never contained the queue
    directory.refresh()
    assert 0 not in directory.by_slot[Kind.QUEUE]
    evaluate_rules(broker.id, directory)
    assert Alert.objects.get().ended_by == "gone"


@pytest.mark.parametrize(
    ("edit", "endings"),
    [
        ({"above": 150}, {}),
        ({"for_ms": 3_600_000}, {}),
        ({"measure": "total"}, {}),
        ({"above": 300}, {"mails": "The rule was changed or disabled."}),
        ({"selection": NameSelection(exclude=("mails",))}, {"mails": "No longer covered by the rule."}),
        ({"measure": "failure_ratio", "above": 0.5}, dict.fromkeys(BOTH, "No longer covered by the rule.")),
        ({"broker": "another"}, dict.fromkeys(BOTH, "No longer covered by the rule.")),
        ({"enabled": False}, dict.fromkeys(BOTH, "The rule was changed or disabled.")),
    ],
)
def test_edit_ends_only_the_alerts_that_no_longer_apply(edit, endings) -> None:
    broker = make_broker()
    declare(broker, BOTH)
    rule = make_rule(above=100)
    poll(broker, 0, ready=[600, 200], unacked=[0, 0])
    evaluate_rules(broker.id)
    for name, value in edit.items():
        setattr(rule, name, value)
    rule_storage.save_rule(rule, "ada")
    for place in range(1, 30):
        poll(broker, place, ready=[600, 200], unacked=[0, 0])
        evaluate_rules(broker.id)
    alerts = [(one.object, one.began_ms, one.state, get_ending(one)) for one in Alert.objects.order_by("pk")]
    assert alerts == [(name, START, "ended" if name in endings else "firing", endings.get(name, "")) for name in BOTH]


def test_rule_that_is_disabled_and_enabled_between_polls_fires_again() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    for rule.enabled in (False, True):
        rule_storage.save_rule(rule, "ada")
    poll(broker, 1, ready=[200])
    evaluate_rules(broker.id)
    assert list(Alert.objects.order_by("id").values_list("state", flat=True)) == ["ended", "firing"]


def test_changing_a_rules_severity_updates_its_alerts() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100, for_ms=60_000)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    rule.severity = "critical"
    rule_storage.save_rule(rule, "ada")
    alert = Alert.objects.get()
    assert (alert.state, alert.severity) == ("pending", "critical")


def test_corrupt_evaluation_state_is_rebuilt_from_alerts() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=100)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    Watch.objects.update(memory=b"\xff\xff")
    poll(broker, 1, ready=[5])
    evaluate_rules(broker.id)
    assert [after for *_, after in list_changes()] == ["firing", "recovering"]


def test_rule_with_unknown_metric_records_an_error() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=1, measure="of_yore")
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    assert "of_yore" in Rule.objects.get().error


@pytest.mark.gate
def test_predictive_rule_fires_if_polls_are_off_the_minute() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=10_000, predict_ms=3_600_000, for_ms=120_000)
    for minute in range(-60, 30):
        poll(broker, 12 * minute + 1, ready=[100 * (minute + 60)])
        evaluate_rules(broker.id)
    assert [(before, after) for _, _, before, after in list_changes()][:2] == [("", "pending"), ("pending", "firing")]


def test_polling_gap_does_not_make_an_alert_fire() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    rule = make_rule(above=100, for_ms=1_200_000)
    for place in (0, 1, 400, 401):  # a 33-minute gap
        poll(broker, place, ready=[200])
        evaluate_rules(broker.id)
    assert Alert.objects.get().state == "pending"
    directory = ObjectIndex(broker.id, revision=-1)
    directory.refresh()
    assert run_backtest(compile_rule(rule), broker, directory, START - 1, START + 402 * EVERY_MS) == []


def test_rule_without_values_shows_no_data() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    for name, fields in {"all": {}, "none": {"object": "mails"}, "unknown": {"measure": "memory"}}.items():
        make_rule(name=name, above=1000, changed_ms=START, **fields)
    for place in range(3):
        poll(broker, place, ready=[200])
        evaluate_rules(broker.id)
    for after_ms, said in ((60_000, ["Normal"] * 3), (1_505_000, ["Normal", "No data", "No data"])):
        assert list_rule_states(Rule.objects.order_by("name"), START + after_ms) == said
    PollState.objects.update(failures=2)
    assert list_rule_states(Rule.objects.order_by("name"), START + 60_000) == ["No data"] * 3


def test_alert_resolves_when_its_queue_no_longer_matches() -> None:
    broker = make_broker()
    declare(broker, ["dlq"], dead_letters_of=("orders",))
    make_rule(above=100, dead_letters=True)
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    declare(broker, ["dlq"])
    poll(broker, 1, ready=[200])
    evaluate_rules(broker.id)
    alert = Alert.objects.get()
    assert (alert.state, alert.ended_by) == (AlertPhase.ENDED, "rule")


def test_renaming_a_broker_updates_rules() -> None:
    broker = make_broker("prod")
    declare(broker, ["orders"])
    named, other = make_rule(above=100, broker="prod"), make_rule(name="Other", above=100, broker="pr*")
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.id)
    broker.name = "live"
    broker.save()
    rule_storage.rename_broker_in_rules(broker, "prod")
    assert {alert.rule: alert.state for alert in Alert.objects.all()} == {named: "firing", other: "ended"}
    assert Rule.objects.get(pk=named.pk).broker == "live"


def test_rules_notice_added_and_deleted_queues() -> None:
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    directory, held = ObjectIndex(broker.id), RuleMatchCache()
    wanted = RuleScope(Kind.QUEUE, names=NameSelection(("o*",)))
    directory.refresh()
    assert held.get_matching_object_ids(wanted, directory).tolist() == [0]
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("shop", "old"), ObjectName("shop", "new")], START)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {}, {0: START})
    directory.refresh()
    assert (
        held.get_matching_object_ids(wanted, directory).tolist()
        == find_matching_object_ids(wanted, directory).tolist()
        == [2]
    )


def test_backlog_rules_skip_streams_by_default() -> None:
    broker = make_broker()
    declare(broker, ["log"], type="stream")
    make_rule(name="all", measure="ready", above=1000)
    make_rule(name="named", measure="ready", above=1000, object="log")
    poll(broker, 0, ready=[9000])
    evaluate_rules(broker.id)
    assert [alert.rule.name for alert in Alert.objects.all()] == ["named"]


def test_lag_rules_skip_dead_letter_queues_by_default() -> None:
    broker = make_broker()
    declare(broker, ["dlq"], dead_letters_of=("orders",))
    make_rule(name="all", measure="time_lag", above=300)
    make_rule(name="named", measure="time_lag", above=300, object="*dlq")
    make_rule(name="letters", measure="time_lag", above=300, dead_letters=True)
    poll(broker, 0, time_lag=[9000])
    evaluate_rules(broker.id)
    assert set(Alert.objects.values_list("rule__name", flat=True)) == {"named", "letters"}


def test_rules_fire_for_down_queues_and_message_loss() -> None:
    broker = make_broker()
    declare(broker, ["orders"], type="quorum", state="minority")
    make_rule(name="down", measure="down", above=0)
    make_rule(name="loses", measure="losing_messages", above=0, for_ms=30_000)
    poll(broker, 0, ready=[5])
    evaluate_rules(broker.id)
    assert Alert.objects.get(rule__name="down").state == "firing"
    declare(broker, ["orders"], type="classic", state="running", arguments={"x-max-length": 100})
    full = {"ready": [100], "unacked": [0], "consumers": [0], "delivered": [0], "redelivered": [0]}
    for place in range(1, 30):
        poll(broker, place, published=[1000 * place], **full)
        evaluate_rules(broker.id)
    states = dict(Alert.objects.values_list("rule__name", "state"))
    assert states == {"down": "ended", "loses": "firing"}


def test_alert_fires_if_one_broker_url_is_unreachable() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(name="away", measure="address_unreachable", kind="broker", above=0)
    poll(broker, 0, ready=[5])
    evaluate_rules(broker.id)
    assert not Alert.objects.exists()
    polled = {"last_tick_ms": START + EVERY_MS, "last_ok_ms": START + EVERY_MS}
    PollState.objects.update_or_create(broker=broker, defaults=polled)
    save_unreachable_status(broker, UnreachableAddress(1, "It refuses connections.", url="http://127.0.0.2:9"))
    poll(broker, 1, ready=[5])
    evaluate_rules(broker.id)
    assert Alert.objects.get().state == "firing"
