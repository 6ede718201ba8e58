"""Tests for what a rule does if its queue is gone or has no value."""

from importlib import import_module
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest
from django.apps import apps
from django.db import connection

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, Watch
from brokers.alerts.rules.document import RuleDocument
from brokers.alerts.text import words
from brokers.core.by_broker import clear_broker_caches
from brokers.metrics.series.metrics import Kind
from brokers.registry import slots
from brokers.registry.models import BrokerObject
from brokers.registry.selection import NameSelection
from brokers.registry.slots import ObjectIndex
from tests.alerts.histories import EVERY_MS, START, declare, list_changes, make_rule, poll
from tests.alerts.test_windows_and_sums import backtest
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
NO_CONSUMERS = {"measure": "consumers", "below": 1, "for_ms": 10_000, "resolve_after_ms": 0}


def set_gone(broker, slot, place):
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {}, {slot: place and START + place * EVERY_MS})


def run_polls(broker, places, consumers, directory=None):
    for place in places:
        poll(broker, place, consumers=consumers, ready=np.array(consumers) * 0)
        if directory:
            directory.refresh()
        evaluate_rules(broker.id, directory)


def describe(alert):
    return words.describe_firing_alert(alert, START).partition(": ")[2]


@pytest.mark.parametrize("restarts", [False, True])
def test_deleted_queue_fires_and_resolves_when_it_is_back(restarts):
    broker = make_broker()
    declare(broker, ["other", "shipping"])
    rule = make_rule(object="shipping", on_missing="fire_if_gone", **NO_CONSUMERS)
    directory = None if restarts else ObjectIndex(broker.pk)
    run_polls(broker, range(3), [1, 1], directory)
    set_gone(broker, 1, 3)
    run_polls(broker, range(3, 8), [1], directory)
    alert = Alert.objects.get()
    assert (alert.vhost, alert.object, describe(alert)) == ("shop", "shipping", "the queue is gone")
    assert [(one.fired_ms, one.ended_ms) for one in backtest(rule, broker, 8)] == [(alert.fired_ms, None)]

    set_gone(broker, 1, None)
    run_polls(broker, range(8, 10), [1, 1], directory)
    assert list_changes()[1:] == [("shipping", 5, "pending", "firing"), ("shipping", 8, "firing", "ended")]
    alert.refresh_from_db()
    assert words.describe_resolved_alert(alert).endswith("a matching queue exists again")
    assert [(one.fired_ms, one.ended_ms) for one in backtest(rule, broker, 10)] == [(alert.fired_ms, alert.ended_ms)]


def test_alert_outlasts_the_record_of_its_deleted_queue():
    broker = make_broker()
    declare(broker, ["other", "shipping"])
    make_rule(object="shipping", on_missing="fire_if_gone", **NO_CONSUMERS)
    set_gone(broker, 1, 1)
    run_polls(broker, range(1, 5), [1])
    BrokerObject.objects.filter(name="shipping").delete()
    run_polls(broker, range(5, 8), [1])
    assert Alert.objects.get().state == "firing"


@pytest.mark.parametrize("is_sum", [False, True])
@pytest.mark.parametrize("is_purged", [False, True])
def test_name_that_never_existed_does_not_prolong_the_alert_of_another(is_sum, is_purged):
    broker = make_broker()
    declare(broker, ["worker.1", "worker.2"])
    selection = NameSelection(("worker.*", "elsewhere"))
    make_rule(selection=selection, sum=is_sum, on_missing="fire_if_gone", **NO_CONSUMERS)
    set_gone(broker, 0, 1)
    set_gone(broker, 1, 2)
    run_polls(broker, range(2, 6), [])
    if is_purged:
        BrokerObject.objects.filter(name="worker.2").delete()
    run_polls(broker, [6], [])
    assert Alert.objects.get().state == "firing"
    set_gone(broker, 0, None)
    run_polls(broker, [7, 8], [1])
    assert Alert.objects.get().state == "ended"


def test_default_ignores_a_deleted_queue():
    broker = make_broker()
    declare(broker, ["other", "shipping"])
    make_rule(object="shipping", **NO_CONSUMERS)
    run_polls(broker, range(3), [1, 1])
    set_gone(broker, 1, 3)
    run_polls(broker, range(3, 8), [1])
    assert not Alert.objects.exists()


def test_firing_alert_continues_through_the_deletion():
    broker = make_broker()
    declare(broker, ["other", "shipping"])
    make_rule(object="shipping", on_missing="fire_if_gone", **NO_CONSUMERS)
    run_polls(broker, range(4), [1, 0])
    set_gone(broker, 1, 4)
    run_polls(broker, [4], [1])
    assert describe(Alert.objects.get(state="firing")) == "the queue is gone"
    set_gone(broker, 1, None)
    run_polls(broker, [5], [1, 0])
    assert describe(Alert.objects.get(state="firing")).startswith("consumers 0, below 1")
    assert len(list_changes()) == 2


def test_queue_that_is_back_need_not_reach_the_resolve_value():
    broker = make_broker()
    declare(broker, ["other", "shipping"])
    make_rule(object="shipping", on_missing="fire_if_gone", clear=3, **NO_CONSUMERS)
    set_gone(broker, 1, 1)
    run_polls(broker, range(1, 5), [1])
    set_gone(broker, 1, None)
    run_polls(broker, [5, 6], [1, 2])
    assert Alert.objects.get().state == "ended"


def test_pattern_fires_only_while_nothing_matches_it():
    broker = make_broker()
    declare(broker, ["billing", "worker.1", "worker.2"])
    make_rule(selection=NameSelection(("billing", "worker.*")), on_missing="fire_if_gone", **NO_CONSUMERS)
    directory = ObjectIndex(broker.pk)
    run_polls(broker, [0], [1, 1, 1], directory)
    set_gone(broker, 1, 1)
    run_polls(broker, range(1, 5), [1, np.nan, 1], directory)
    assert not Alert.objects.exists()
    set_gone(broker, 2, 5)
    run_polls(broker, range(5, 9), [1], directory)
    assert describe(Alert.objects.get(object="worker.2", state="firing")) == "the queue is gone, and no other matches"
    set_gone(broker, 1, None)
    run_polls(broker, [9], [1, 1], directory)
    assert words.describe_resolved_alert(Alert.objects.get(state="ended")).endswith("a matching queue exists again")


def test_queue_that_never_existed_fires_only_if_the_rule_has_one_broker():
    broker = make_broker()
    declare(broker, ["other"])
    make_rule(name="Here", object="shipping", broker=broker.name, on_missing="fire", **NO_CONSUMERS)
    make_rule(name="Anywhere", object="shipping", on_missing="fire", **NO_CONSUMERS)
    make_rule(name="Deleted", object="shipping", broker=broker.name, on_missing="fire_if_gone", **NO_CONSUMERS)
    make_broker(name="staging")
    run_polls(broker, range(4), [1])
    alert = Alert.objects.get()
    assert (alert.rule.name, alert.state, describe(alert)) == ("Here", "firing", "queue shipping does not exist")
    declare(broker, ["other", "shipping"])
    run_polls(broker, [4], [1, 1])
    assert not Alert.objects.exclude(state="ended").exists()


@pytest.mark.parametrize(
    ("on_missing", "first", "states"),
    [("fire", 1, ["firing"]), ("fire_if_gone", 1, []), ("resolve", 0, ["ended"]), ("keep", 0, ["firing"])],
)
def test_value_counts_as_missing_after_six_minutes(on_missing, first, states):
    broker = make_broker()
    declare(broker, ["other", "orders"])
    rule = make_rule(object="orders", on_missing=on_missing, **NO_CONSUMERS | {"for_ms": 0})
    run_polls(broker, [0], [1, first])
    before = list_changes()
    # The last value stays valid for two minutes.
    run_polls(broker, range(10, 91, 10), [1, np.nan])
    assert list_changes() == before
    clear_broker_caches()
    run_polls(broker, [100, 110], [1, np.nan])
    assert list(Alert.objects.values_list("state", flat=True)) == states
    assert ["ended" if one.ended_ms else "firing" for one in backtest(rule, broker, 111)] == states


def test_alert_that_ends_without_data_has_not_recovered():
    broker = make_broker()
    declare(broker, ["other", "orders"])
    make_rule(object="orders", on_missing="resolve", **NO_CONSUMERS | {"for_ms": 0})
    run_polls(broker, [0], [1, 0])
    run_polls(broker, range(10, 111, 10), [1, np.nan])
    assert words.get_ending(Alert.objects.get()) == "Its metric has no data anymore."


def test_forecast_that_needs_more_history_is_not_missing_data():
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(above=1000, predict_ms=3_600_000, on_missing="fire")
    run_polls(broker, range(0, 150, 12), [1])
    assert not Alert.objects.exists()


def test_rule_on_the_usual_range_cannot_fire_without_data():
    fields = {"name": "Quiet", "measure": "publish_rate", "usual": True, "below": 0.5}
    assert RuleDocument(**fields, on_missing="fire_if_gone").usual
    with pytest.raises(ValueError, match="Use fire_if_gone"):
        RuleDocument(**fields, on_missing="fire")


def test_broker_outage_is_not_missing_data():
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(measure="publish_rate", above=1000, on_missing="fire")
    for place in (0, 2, 4, 400, 402, 404):
        poll(broker, place, published=[place])
        evaluate_rules(broker.id)
    assert not Alert.objects.exists()


def test_pending_alert_keeps_its_progress_through_the_migration():
    broker = make_broker()
    declare(broker, ["orders"])
    make_rule(**NO_CONSUMERS)
    run_polls(broker, range(2), [0])
    fields = ["rule_id", "revision", "at_ms", "slots", "stages", "lasted_ms", "known_ms", "peak"]
    released = msgspec.defstruct("Released", fields, array_like=True)
    rows = msgspec.msgpack.decode(Watch.objects.get().memory, type=list[released])
    Watch.objects.update(memory=msgspec.msgpack.encode(rows))
    migration = import_module("brokers.alerts.migrations.0025_convert_evaluation_states")
    migration.convert(apps, SimpleNamespace(connection=connection))
    run_polls(broker, [2], [0])
    assert list_changes()[-1] == ("orders", 2, "pending", "firing")
