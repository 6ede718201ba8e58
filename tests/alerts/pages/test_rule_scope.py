"""The rule list, the rule form and the backtest follow the broker and vhost in the top bar."""

from datetime import timedelta

import pytest

from brokers.core import clock
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.common.scope import COOKIE, Scope
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db(transaction=True)
RULE = {"measure": "queue.ready", "compare": "above", "threshold": "5", "for": "0"}


@pytest.fixture
def shop():
    broker, now = make_broker("shop"), clock.now_ms()
    queues = [snapshot_queue("a*", "orders", ready=10), snapshot_queue("ab", "theirs", ready=900)]
    for minute in range(10, -1, -1):
        append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=now - minute * 60_000, cadence_ms=60_000)
    return broker


@pytest.fixture
def admin(shop):
    client = signed_in(make_user("mara", Role.ADMINISTRATOR))
    client.cookies[COOKIE] = Scope(shop.pk, "a*").cookie_value
    return client


def test_new_rule_starts_with_the_scope_and_returns_to_a_list_that_has_it(shop, admin):
    for path in ("/alerts/rules/new", "/alerts/rules/new/2"):
        form = admin.get(path).context["form"]
        assert (form["broker"].value(), form["vhost"].value()) == ("shop", "a[*]")
    assert admin.post("/alerts/rules/new", RULE).url == f"/brokers/{shop.pk}/alerts/rules?vhost=a%2A"
    assert admin.post("/alerts/rules/new", RULE | {"vhost": "ab"}).url == f"/brokers/{shop.pk}/alerts/rules"


def test_backtest_is_limited_to_the_scope_unless_the_rule_is_outside_it(admin):
    response = admin.get("/alerts/rules/past", RULE)
    assert response.context["past"].chart.subject == "orders"
    assert "Only shop / a* was tested." in response.text
    assert admin.get("/alerts/rules/past", RULE | {"vhost": "ab"}).context["past"].chart.subject == "theirs"


def test_backtest_claims_no_more_than_its_data(admin):
    Broker.objects.update(created_at=clock.now() - timedelta(days=30))
    detail = admin.get("/alerts/rules/past", RULE).context["past"].summary
    assert detail.startswith("This rule would have fired once in the available data (about 10 min")


def test_list_counts_only_alerts_in_the_scope(shop, admin):
    fire_alert(make_rule("Long"), shop, "ab", "theirs")
    assert [admin.get("/alerts/rules", {"vhost": name}).context["rules"][0].fired for name in ("a*", "ab")] == [0, 1]
