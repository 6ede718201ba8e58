"""Tests for the rule form: defaults, validation, backtests and saving."""

import re

import pytest

from brokers.alerts.models import Rule
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from tests.alerts.pages.test_pages import get_page_text, make_client
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
ASKED = {"measure": "queue.time_lag", "object": "pay.*", "compare": "above", "threshold": "120", "for": "0"}


@pytest.fixture
def admin():
    return make_client(make_user("mara", Role.ADMINISTRATOR))


@pytest.fixture
def shop(clock):
    """One hour of history for two queues, one of which has ten minutes of high consumer lag."""
    broker = make_broker("shop")
    clock.freeze()
    now = clock.now_ms // 60_000 * 60_000
    for minute in range(60, -1, -1):
        queues = [
            snapshot_queue("v", "pay.in", time_lag=700 if 20 < minute < 31 else 5, ready=9),
            snapshot_queue("v", "mail", time_lag=3, ready=0, detail=QueueDetail(type="classic")),
        ]
        append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=now - minute * 60_000, cadence_ms=60_000)
    return broker


def test_queue_page_links_to_a_prefilled_rule_form(shop, admin):
    page = read_html(admin.get(f"/brokers/{shop.pk}/queue?vhost=v&name=pay.in"))
    link = f"/alerts/rules/threshold?exact=yes&amp;broker_id={shop.pk}&amp;vhost=v&amp;object=pay.in"
    assert link in page
    form = admin.get(link.replace("&amp;", "&").replace("threshold", "new"))
    assert "This rule applies to 1 queue: pay.in." in get_page_text(form)
    assert 'placeholder="Consumer lag above 5 min"' in read_html(form)
    assert not form.context["form"]["clear"].value()
    assert admin.post("/alerts/rules/new", ASKED | {"threshold": "300", "vhost": "v"}).url == "/alerts/rules"
    rule = Rule.objects.get()
    assert (rule.name, rule.above, rule.for_ms) == ("Consumer lag above 5 min", 300, 0)
    # Fields that the form doesn't have are preserved.
    Rule.objects.update(enabled=False)
    admin.post(f"/alerts/rules/{rule.pk}", ASKED | {"name": "Slow", "for": "90s"})
    rule.refresh_from_db()
    assert (rule.name, rule.above, rule.for_ms, rule.enabled) == ("Slow", 120, 90_000, False)
    assert 'value="1m30s"' in read_html(admin.get(f"/alerts/rules/{rule.pk}"))
    admin.post(f"/alerts/rules/{rule.pk}/delete")
    assert not Rule.objects.exists()


def test_rule_matches_queue_name_with_trailing_space(admin):
    broker = make_broker("shop")
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("v", "orders ")]})
    address = f"/alerts/rules/new?exact=yes&broker_id={broker.pk}&vhost=v&object=orders%20"
    entered = dict(re.findall(r'<input[^>]*name="([a-z]+)"[^>]*value="([^"]*)"', read_html(admin.get(address))))
    admin.post("/alerts/rules/new", ASKED | {"object": entered["include"]})
    assert "This rule applies to 1 queue" in get_page_text(admin.get(f"/alerts/rules/{Rule.objects.get().pk}"))


def test_rule_form_can_run_a_backtest(shop, admin):
    said = get_page_text(admin.get("/alerts/rules/past", ASKED | {"span": "1d"}))
    # The result leaves out the 23 hours without data.
    assert "This rule would have fired once in the last 1 h." in said
    assert "% of the last 1 h." in said
    assert "for 10 min" in said
    assert "pay.in on shop, peak 11 min 40 s" in said
    assert "This rule would not have fired" in get_page_text(
        admin.get("/alerts/rules/past", ASKED | {"threshold": "900"})
    )
    assert "No matching object" in get_page_text(admin.get("/alerts/rules/past", ASKED | {"object": "none"}))
    below = ASKED | {"measure": "queue.ready", "compare": "below", "threshold": "5", "object": ""}
    assert "still firing" in get_page_text(admin.get("/alerts/rules/past", below))
    for measure in ("queue.consumer_state", "node.running", "broker.staleness", "vhost.unroutable_rate"):
        asked = {"measure": measure, "is": "stopped"}
        assert admin.get("/alerts/rules/past", asked).status_code == 200, measure
        assert admin.get("/alerts/rules/now", asked).status_code == 200, measure
        assert admin.get("/alerts/rules/compare", asked).status_code == 200, measure


def test_backtest_explains_a_window_longer_than_the_history(shop, admin):
    said = get_page_text(admin.get("/alerts/rules/past", ASKED | {"window": "6h"}))
    assert "pay.in has no average in the last 1 h. An average requires data for half of its window." in said


def test_rule_form_shows_validation_errors(shop, admin):
    for wrong, detail in (
        ({"threshold": "many"}, "Enter a duration such as"),
        ({"threshold": "1,5"}, "Use a period for decimals, such as 1.5."),
        ({"threshold": "0,500"}, "Use a period for decimals, such as 0.500."),
        ({"clear": "0,5"}, "Use a period for decimals, such as 0.5."),
        ({"for": "soon"}, "Enter a duration such as 90s, 5m, 2h or 7d."),
        ({"clear": "200"}, "(clear) must not be higher"),
        ({"notify": "nobody"}, "There is no channel 'nobody'."),
        ({"measure": "queue.consumer_state", "compare": "is"}, "Set exactly one condition"),
    ):
        answer = admin.post("/alerts/rules/new", ASKED | wrong)
        assert answer.status_code == 422, wrong
        assert detail in get_page_text(answer), wrong
    assert not Rule.objects.exists()


def test_default_rule_name_avoids_duplicates(admin):
    statuses = [admin.post("/alerts/rules/new", ASKED | {"object": name}).status_code for name in ("a", "a", "b")]
    assert statuses == [302, 422, 302]
    assert sorted(rule.name for rule in Rule.objects.all()) == [
        "Consumer lag above 2 min",
        "Consumer lag above 2 min (b)",
    ]


def test_offered_metrics_depend_on_the_object_type(admin):
    for kind in ("node", "broker", "vhost", "exchange"):
        asked = ASKED | {"object_type": kind}
        answer = admin.get("/alerts/rules/compare", asked, headers={"HX-Trigger-Name": "object_type"})
        assert set(re.findall(r'<option value="(\w+)\.', answer.text)) == {kind}


def test_threshold_accepts_commas_as_thousands_separators(shop, admin):
    assert admin.post("/alerts/rules/new", ASKED | {"threshold": "1,234,567.5 s"}).status_code == 302
    assert Rule.objects.get().above == 1_234_567.5


def test_viewer_can_backtest_but_not_save_rules(shop):
    viewer = make_client(make_user("viewer", Role.VIEWER))
    assert "Saving requires the operator role" in get_page_text(viewer.get("/alerts/rules/new"))
    assert "fired once" in get_page_text(viewer.get("/alerts/rules/past", ASKED))
    assert viewer.post("/alerts/rules/new", ASKED).status_code == 403
    assert viewer.post("/alerts/templates", {"template": "1"}).status_code == 403


def test_save_does_not_overwrite_a_concurrent_edit(admin):
    rule = Rule.objects.create(name="Slow", kind="queue", measure="time_lag", above=300, changed_ms=1)
    address = f"/alerts/rules/{rule.pk}"

    def get_changed_field(answer):
        return re.search(r'name="changed" value="(\d+)"', read_html(answer))[1]

    opened = {"name": "Slow", "changed": get_changed_field(admin.get(address))}
    anna = make_client(make_user("anna", Role.ADMINISTRATOR))
    for _ in range(2):  # a double click
        assert anna.post(address, ASKED | opened).status_code == 302
    for wrong in ({}, {"for": "soon"}):
        refused = admin.post(address, ASKED | opened | {"threshold": "300", "note": "Look here."} | wrong)
        assert refused.status_code == 422
        assert "anna changed this rule while you were editing" in get_page_text(refused)
        assert "The rule is now “Slow”: consumer lag above 2 min, on queues pay.*; warning;" in get_page_text(refused)
        assert "Look here." in get_page_text(refused)
        assert 'name="threshold" value="300"' in read_html(refused)
    rule.refresh_from_db()
    assert (rule.above, rule.note) == (120, "")
    again = {"threshold": "300", "note": "Look here.", "changed": get_changed_field(refused)}
    assert admin.post(address, ASKED | opened | again).status_code == 302
    rule.refresh_from_db()
    assert (rule.above, rule.note) == (300, "Look here.")


def test_editing_only_a_rules_note_keeps_its_revision(shop, admin):
    for number, fields in enumerate(
        (
            {"kind": "vhost", "measure": "ready", "vhost": "v", "above": 5, "for_ms": 20_000},
            {"kind": "node", "measure": "memory_used", "above": 1e9, "clear": 9.1e8, "for_ms": 100_000},
            {"kind": "queue", "measure": "consumer_state", "states": ["stalled", "stopped"], "vhost": "v"},
        )
    ):
        rule = Rule.objects.create(name=f"Rule {number}", changed_ms=1, **fields)
        Page.open(admin, f"/alerts/rules/{rule.pk}").press("Save", note="Look here.")
        saved = Rule.objects.get(pk=rule.pk)
        assert (saved.revision, saved.note, saved.vhost) == (1, "Look here.", rule.vhost), fields
