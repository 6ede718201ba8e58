"""The usual range on the queue page and in the rule form."""

import time

import pytest

from brokers.alerts.models import Rule
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.alerts.pages.test_pages import get_page_text, make_client
from tests.brokers.metrics.usual_range.weeks import store_weeks
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
RULE = {"measure": "queue.ready", "compare": "above_usual", "threshold": "3", "for": "2", "severity": "warning"}


@pytest.fixture
def admin():
    return make_client(make_user("mara", Role.ADMINISTRATOR))


def make_shop(**weeks):
    broker, now = make_broker("shop"), time.time_ns() // 1_000_000
    for minute in range(5, -1, -1):
        queues = [snapshot_queue("v", "orders", ready=20_000, time_lag=9)]
        append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=now - minute * 60_000, cadence_ms=60_000)
    if weeks:
        store_weeks(broker, now, **weeks)
    return broker


def test_queue_page_shows_the_usual_range_in_chart_and_caption(admin):
    shop = make_shop(ready=[[1000], [4000]])
    page = get_page_text(admin.get(f"/brokers/{shop.pk}/queue?vhost=v&name=orders"))
    assert "Usually 1,000–4,000" in page
    assert "usual range" in page
    charts = admin.get(f"/brokers/{shop.pk}/queue/points?vhost=v&name=orders&range=1h").json()["charts"]
    assert set(charts["waiting"]["values"]["ready:usual-high"]) == {4000}
    assert "time_lag:usual-high" not in charts["lag"]["values"]


def test_too_little_history_is_reported(admin):
    shop = make_shop()
    page = get_page_text(admin.get(f"/brokers/{shop.pk}/queue?vhost=v&name=orders"))
    assert "no usual range yet" in page
    assert "Usually" not in page
    assert "orders has no usual range yet" in get_page_text(admin.get("/alerts/rules/past", RULE))


def test_backtest_chart_shows_the_usual_range(admin):
    shop, now = make_shop(ready=[[20_000]]), time.time_ns() // 1_000_000
    queues = [snapshot_queue("v", "orders", ready=20_000), snapshot_queue("v", "new", ready=90_000)]
    append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=now, cadence_ms=60_000)
    past = admin.get("/alerts/rules/past", RULE | {"span": "1d"}).context["past"]
    assert (past.chart.subject, past.watched, past.times) == ("orders", "worst of 2 queues", 0)
    assert f"s=ready%3Aqueue%3A{shop.pk}%3Av%3Aorders&" in past.chart.plot.explore_url
    below = RULE | {"span": "1d", "compare": "below_usual", "threshold": "10"}
    assert admin.get("/alerts/rules/past", below).context["past"].chart.top >= 1


def test_rule_based_on_the_usual_range_can_be_saved(admin):
    make_shop(ready=[[4000]])
    assert "This rule would have fired once" in get_page_text(admin.get("/alerts/rules/past", RULE | {"span": "1d"}))
    assert "orders (5× usual)" in get_page_text(admin.get("/alerts/rules/now", RULE))
    admin.post("/alerts/rules/new", RULE)
    rule = Rule.objects.get()
    assert (rule.name, rule.usual, rule.above) == ("Ready above 3× usual", True, 3)

    changed = admin.get("/alerts/rules/compare", RULE | {"compare": "below_usual"}, HTTP_HX_TRIGGER_NAME="compare")
    assert changed.context["form"]["threshold"].value() == "10"
    admin.post(f"/alerts/rules/{rule.pk}", RULE | {"compare": "below_usual"})
    rule.refresh_from_db()
    assert (rule.usual, rule.above, rule.below) == (True, None, 0.03)
    assert admin.get(f"/alerts/rules/{rule.pk}").context["form"]["compare"].value() == "below_usual"


def test_list_form_and_queue_show_the_effective_threshold(admin):
    shop = make_shop(time_lag=[[8]])
    rule = Rule.objects.create(name="Lag", kind="queue", measure="time_lag", usual=True, above=10, changed_ms=1)
    details = admin.get(f"/brokers/{shop.pk}/queue/rest?vhost=v&name=orders")
    assert "Effective threshold: 10 min." in get_page_text(details)
    assert "Effective threshold: at least 10 min." in get_page_text(admin.get(f"/alerts/rules/{rule.pk}"))
    assert admin.get("/alerts/rules").context["rules"][0].fires.noise_floor == "Effective threshold: at least 10 min."
