"""The rule form's selection, window, rare options and warnings."""

import re

import pytest

from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.alerts.rules.warnings import find_threshold_warning, list_rule_warnings
from brokers.core.text.formats import format_percent
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from dashboard.alerts.forms.rule_values import format_labels, parse_labels
from tests.alerts.rows import make_webhook
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


@pytest.fixture
def admin():
    return signed_in(make_user("mara", Role.ADMINISTRATOR))


def has_open_options(client, url: str) -> bool:
    return bool(re.search(r'id="rule-more"( open)?>', client.get(url).text)[1])


def test_form_saves_every_option(admin):
    assert not has_open_options(admin, "/alerts/rules/new")
    entered = {"include": "a.*, b", "exclude": "*.dlq", "work_queues_only": "1", "sum": "1", "window": "10"}
    entered |= {"on_missing": "resolve", "resolve_after": "30s", "labels": "tier = 1\r\n\r\nurl=a=b"}
    Page.open(admin, "/alerts/rules/new", measure="ready").press("Save", **entered)
    rule = Rule.objects.get()
    assert rule.selection.describe() == "work queues a.*, b except *.dlq"
    assert (rule.sum, rule.window_ms, rule.on_missing, rule.resolve_after_ms) == (True, 600_000, "resolve", 30_000)
    assert rule.labels == {"tier": "1", "url": "a=b"}
    assert has_open_options(admin, f"/alerts/rules/{rule.pk}")


def test_only_a_new_rule_for_one_queue_fires_when_it_is_gone(admin):
    for name, measure, include, expected in (
        ("a", "ready", "orders", "fire_if_gone"),
        ("b", "ready", "orders*", "keep"),
        ("c", "ready", "orders, mail", "keep"),
        ("d", "node.memory_share", "rabbit@a", "keep"),
    ):
        form = Page.open(admin, "/alerts/rules/new", measure=measure, include=include)
        assert ("Also fires if" in form.text) == (expected == "fire_if_gone")
        form.press("Save", name=name)
        assert Rule.objects.get(name=name).on_missing == expected


@all_cases(
    ("text", "labels"),
    [
        ("team=shop, env=prod", {"team": "shop", "env": "prod"}),
        ("team=shop,env=prod;tier=1", {"team": "shop", "env": "prod", "tier": "1"}),
        ("team=web shop env = prod", {"team": "web shop", "env": "prod"}),
        ('team="shop", env="a, b=c"', {"team": "shop", "env": "a, b=c"}),
        ("team=shop,\r\nowners=Ada, Leo", {"team": "shop", "owners": "Ada, Leo"}),
        (
            "url=https://wiki.example.org/?a=1,b=2, env=prod",
            {"url": "https://wiki.example.org/?a=1,b=2", "env": "prod"},
        ),
        ('says="a" or "b"', {"says": '"a" or "b"'}),
    ],
)
def test_labels_can_share_a_line(text, labels):
    assert parse_labels(text) == labels
    assert parse_labels(format_labels(labels)) == labels


def test_invalid_options_are_explained(admin):
    form = Page.open(admin, "/alerts/rules/new", measure="ready")
    for wrong, detail in (
        ({"labels": "tier"}, "Write one label per line"),
        ({"labels": "a=1\na=2"}, "listed twice"),
        ({"labels": "a-b=1"}, "Invalid label name"),
        ({"window": "2d"}, "between 10 seconds and 1 day"),
        ({"window": "5m", "predict": "1h"}, "Remove the window or the forecast"),
        ({"resolve_after": "soon"}, "Enter a duration"),
        ({"on_missing": "panic"}, "fire_if_gone"),
    ):
        refused = form.press("Save", **wrong)
        assert (refused.status, detail in refused.text) == (422, True), wrong


def test_saving_an_untouched_form_changes_nothing(admin, refusing_url):
    for name in ("a", "z"):
        make_webhook(name, refusing_url)
    for number, fields in enumerate(
        (
            {"measure": "consumers", "object": "orders", "below": 1, "mute_recurring": False},
            {"measure": "publish_rate", "object": " a,b ", "vhost": "v ", "above": 1, "note": " one\ntwo\n"},
            {"measure": "ready", "include": ["b", "a[,]"], "exclude": ["x "], "work_queues_only": True, "above": 1},
            {"measure": "ack_rate", "sum": True, "window": "90s", "below": 0.1, "resolve_after": 0},
            {"measure": "running", "kind": "node", "sum": True, "below": 3, "labels": {"a": " b=c "}},
            {"measure": "ready", "below": 0, "on_missing": "fire", "dead_letters": True, "resolve_after": "1h"},
            {"measure": "ready", "above": 1, "severity": "critical", "notify": ["z", "a"], "escalate_to": ["z", "a"]},
            {"measure": "staleness", "kind": "broker", "above": 60},
        )
    ):
        rule = document_to_rule(RuleDocument.model_validate({"name": f"r{number} ", **fields}))
        rule.changed_ms = 1
        rule.save()
        before = Rule.objects.values().get(pk=rule.pk)
        form = Page.open(admin, f"/alerts/rules/{rule.pk}")
        form.press("Save", note=rule.note.replace("\n", "\r\n"))
        assert Rule.objects.values().get(pk=rule.pk) | {"changed_ms": 1} == before | {"changed_by": "mara"}


def test_implausible_values_warn_before_and_after_saving(admin):
    for measure, compare, threshold, warning in (
        ("node.memory_share", "above", "0.8", "The threshold is 0.8%. If you meant 80%,"),
        ("queue.failure_ratio", "above", "0.05", "0.05 is read as 0.05%. If you meant 5%,"),
        ("node.disk_free", "below", "5", "only 5.0 MiB. If you meant 5.0 GiB,"),
        ("node.disk_free", "below", "5368709120", "5,120 TiB. If you meant 5.0 GiB,"),
    ):
        values = {"measure": measure, "compare": compare, "threshold": threshold}
        assert warning in Page.open(admin, "/alerts/rules/now", **values).text
        assert warning in Page(admin.post("/alerts/rules/new", values, follow=True)).text
    assert "Failure ratio > 0.05%" in Page.open(admin, "/alerts/rules").text
    confirmed = {"measure": "queue.failure_ratio", "threshold": "0.05%"}
    assert "If you meant" not in Page.open(admin, "/alerts/rules/now", **confirmed).text


@all_cases(
    ("fields", "warns"),
    [
        ({"kind": "node", "measure": "memory_share", "above": "0.8%"}, True),
        ({"kind": "node", "measure": "memory_share", "above": 0.8}, False),
        ({"kind": "node", "measure": "disk_free", "below": "50 MB"}, False),
        ({"measure": "failure_ratio", "above": "0.05%"}, False),
        ({"measure": "consumers", "below": 0.5}, True),
        ({"measure": "consumers", "below": 0.5, "window": "10m"}, False),
        ({"measure": "consumers", "below": 0, "on_missing": "resolve"}, True),
        ({"measure": "consumers", "below": 0, "on_missing": "fire"}, False),
        ({"measure": "consumers", "below": 0, "on_missing": "fire_if_gone"}, False),
    ],
)
def test_files_and_the_api_warn_only_about_implausible_thresholds(fields, warns):
    assert bool(find_threshold_warning(RuleDocument.model_validate({"name": "a", **fields}))) == warns


def test_condition_that_cannot_work_for_the_selected_queues_gets_a_warning():
    details = {
        "orders": QueueDetail(),
        "orders.dlq": QueueDetail(dead_letters_of=("orders",)),
        "orders_error": QueueDetail(named_like_dlq=True),
        "log": QueueDetail(type="stream"),
    }
    append_snapshot(make_broker(), {Kind.QUEUE: [snapshot_queue("shop", k, detail=v) for k, v in details.items()]})
    published, growth = {"measure": "publish_rate", "above": 0}, {"measure": "growth", "above": 0}
    for fields, expected in (
        (published | {"object": "orders.dlq"}, "use growth above 0"),
        (published | {"dead_letters": True}, "use growth above 0"),
        (published | {"object": "orders_error"}, ""),
        (published | {"object": "orders*"}, ""),
        (growth | {"object": "orders.dlq"}, ""),
        (growth | {"object": "log"}, "Streams have no growth"),
        (growth | {"object": "orders", "dead_letters": True}, "none of its queues is a dead-letter queue"),
        ({"measure": "consumer_state", "is": "stopped", "object": "*.dlq"}, "needs no consumers"),
    ):
        warnings = list_rule_warnings(RuleDocument.model_validate({"name": "a", **fields}))
        assert [expected in warning for warning in warnings] == [True] * bool(expected), fields


def test_durations_and_percentages_name_their_unit(admin):
    form = Page.open(admin, "/alerts/rules/threshold", measure="publish_rate", include="orders")
    assert form.text.count("Default unit: minutes.") == 2
    for window, warns in (("300", True), ("300m", False), ("10", False)):
        preview = Page.open(admin, "/alerts/rules/now", measure="publish_rate", window=window)
        assert ("minutes. If you meant seconds, write" in preview.text) == warns
    refused = Page.open(admin, "/alerts/rules/new", measure="failure_ratio").press("Save", threshold="150")
    assert "failure_ratio is at most 100%. Write a percentage such as 80%." in refused.text


def test_no_break_space_in_a_name_is_replaced_in_the_form_and_reported_in_a_file(admin):
    form = Page.open(admin, "/alerts/rules/new", measure="ready")
    form.press("Save", name="Order lag")
    assert "already exists" in form.press("Save", name="Order\u00a0lag").text
    document = RuleDocument(name="Order\u00a0lag", measure="ready", above=1)
    assert document.name == "Order\u00a0lag"
    assert "invisible character U+00A0" in list_rule_warnings(document)[0]


def test_small_round_percentages_are_printed_exactly():
    shares = (0.0005, 0.00001, 0.0225, 0.008, 1 / 30, 1 / 30_000)
    assert list(map(format_percent, shares)) == ["0.05%", "0.001%", "2.25%", "0.8%", "3.3%", "<0.1%"]


def test_default_for_a_gone_queue_does_not_hide_an_impossible_threshold(admin):
    values = {"measure": "consumers", "include": "orders", "compare": "below", "threshold": "0"}
    assert "never below 0" in Page.open(admin, "/alerts/rules/now", **values).text
    assert "never below 0" not in Page.open(admin, "/alerts/rules/now", on_missing="fire_if_gone", **values).text
