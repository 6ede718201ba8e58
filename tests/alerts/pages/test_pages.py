"""Tests for the content and permissions of the alert pages."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.alerts.models import Alert, AlertPhase, Rule
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.core.time_zone import parse_time_zone
from dashboard.shell.live.topics import TOPICS
from tests.alerts.rows import make_rule, make_webhook
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def make_client(user):
    client = Client()
    client.force_login(user)
    return client


def get_page_text(answer):
    page = read_html(answer)
    page = page[page.index("<main") :] if "<main" in page else page
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page)).split())


@pytest.fixture
def admin():
    return make_client(make_user("mara", Role.ADMINISTRATOR))


@pytest.fixture
def shop():
    """Two vhosts, each with a queue, and a node."""
    broker = make_broker("shop")
    dead = QueueDetail(type="classic", state="running", dead_letters_of=("capture",))
    queues = [
        snapshot_queue("payments", "capture", ready=900, unacked=3, time_lag=794),
        snapshot_queue("payments", "capture.dlq", detail=dead, ready=24, time_lag=10),
        snapshot_queue("birch", "stock", ready=5, unacked=0, time_lag=400),
    ]
    nodes = [SnapshotObject("", "rabbit@one", {"running": 1, "memory_alarm": 0, "disk_alarm": 0})]
    for ago in (120_000, 60_000, 0):
        append_snapshot(broker, {Kind.QUEUE: queues, Kind.NODE: nodes}, at_ms=now_ms() - ago)
    return broker


def fire(rule, broker, vhost, name, slot=0, **fields):
    """Create a firing alert for an object."""
    usual = {"state": AlertPhase.FIRING, "fired_ms": now_ms() - 60_000, "value": 200.0, "peak": 200.0}
    return Alert.objects.create(
        **{
            "rule": rule,
            "broker": broker,
            "kind": rule.kind,
            "slot": slot,
            "vhost": vhost,
            "object": name,
            "severity": rule.severity,
            "began_ms": now_ms() - 180_000,
            **usual,
            **fields,
        }
    )


def test_firing_alert_shows_its_current_value(shop, admin):
    rule = make_rule("Waits long", severity="critical", note="https://wiki.example/lag", above=120)
    fire(rule, shop, "payments", "capture")
    page = admin.get("/problems")
    assert "Waits long capture" in get_page_text(page)
    assert "13 min 14 s" in get_page_text(page)
    assert f"/brokers/{shop.pk}/queue?vhost=payments&amp;name=capture" in page.text
    assert 'href="https://wiki.example/lag"' in page.text


def test_users_see_only_alerts_in_their_vhosts(shop):
    lag, down = make_rule("Waits long"), make_rule("Node down", kind="node", measure="running", below=1)
    fire(lag, shop, "payments", "capture")
    fire(lag, shop, "birch", "stock", slot=2)
    fire(down, shop, "", "rabbit@one")
    viewer = make_client(make_user("viewer", (Role.VIEWER, shop, "birch")))
    said = get_page_text(viewer.get("/problems"))
    assert "stock" in said
    assert not [one for one in ("capture", "payments", "rabbit@one", "Node down", "Silence…") if one in said]
    assert viewer.get("/settings/notifications").status_code == 403
    assert viewer.get(f"/alerts/rules/{lag.pk}").status_code == 404


def test_alerts_topic_serves_firing_and_pending_alerts(shop, admin):
    rule = make_rule("Waits long")
    fire(rule, shop, "payments", "capture")
    fire(rule, shop, "birch", "stock", slot=2, state=AlertPhase.PENDING, fired_ms=None)
    rights = load_rights(make_user("x", Role.VIEWER))
    for tab, state in (("", AlertPhase.FIRING), ("pending", AlertPhase.PENDING)):
        view = TOPICS["alerts"].view(rights, {"tab": tab}, parse_time_zone(""), now_ms())
        key = get_problem_identity_for_alert(Alert.objects.get(state=state)).key
        assert [name for name in view.cells if name.endswith(".why")] == [f"page.need.{key}.why"]
    assert "1 not firing yet" in get_page_text(admin.get("/problems"))


def test_rules_can_be_created_from_templates(shop, admin):
    late = [
        snapshot_queue("payments", "capture", ready=900, unacked=3, time_lag=7940),
        snapshot_queue("birch", "stock", ready=5, unacked=0, time_lag=4000),
    ]
    append_snapshot(shop, {Kind.QUEUE: late}, at_ms=now_ms())
    assert 'id="t-2-now"' in admin.get("/alerts/rules").text
    preview = admin.get("/alerts/templates/previews").text.partition('id="t-2-now"')[2].partition("</div>")[0]
    assert re.search(r"Currently matches 2 queues: capture \(2\sh\s[^)]+\), stock", preview)
    admin.post("/alerts/templates", {"template": ["2", "99"]})
    assert [rule.name for rule in Rule.objects.all()] == ["Messages wait too long"]
    assert "queues" in get_page_text(admin.get("/alerts/rules"))
    rule = Rule.objects.get()
    admin.post(f"/alerts/rules/{rule.pk}/switch", {"on": "no"})
    assert "Messages wait too long all queues except dead-letter queues" in get_page_text(admin.get("/alerts/rules"))
    assert "Disabled" in get_page_text(admin.get("/alerts/rules"))


def test_rules_that_duplicate_a_health_check_are_available_but_not_preselected(shop, admin):
    page = admin.get("/alerts/rules")
    assert not re.search(r'name="template"[^>]*checked', page.text)
    admin.post("/alerts/templates", {"template": [offer.number for offer in page.context["duplicates"]]})
    made = set(Rule.objects.values_list("name", flat=True))
    assert {"Queue loses messages", "Queue down", "Network partition", "Memory alarm", "Node down"} < made
    assert "Connection churn" not in made
    assert "Backtest not available" in get_page_text(
        admin.get("/alerts/rules/past?measure=queue.down&compare=above&for=1")
    )


def test_rule_without_a_channel_shows_a_warning(shop, admin):
    make_rule("Waits long")
    make_webhook("team", fallback=False)
    assert "Waits long Goes to nobody Fix" in get_page_text(admin.get("/alerts/rules"))
    form = admin.get("/alerts/rules/new")
    assert "Goes to nobody Select a channel" in get_page_text(form)
    assert "Add a channel" in form.text
    make_webhook("on-call", fallback=True)
    assert "Waits long Goes to on-call" in get_page_text(admin.get("/alerts/rules"))


def test_channels_are_added_and_tested(shop, admin, refusing_url):
    for kind in ("email", "webhook", "alertmanager"):
        assert admin.get(f"/settings/notifications/new?kind={kind}").status_code == 200
    wrong = admin.post("/settings/notifications/new?kind=webhook", {"name": "", "s-url": "nowhere"})
    assert wrong.status_code == 422
    channel = make_webhook("on-call", refusing_url)
    assert admin.get(f"/settings/notifications/{channel.pk}").status_code == 200
    admin.post(f"/settings/notifications/{channel.pk}/test")
    assert "Could not send a test to on-call" in get_page_text(admin.get("/settings/notifications"))
    assert "Failing since" in get_page_text(admin.get("/settings/notifications"))
