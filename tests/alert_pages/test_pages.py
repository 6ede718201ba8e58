"""The pages of alerts: what they say to whom, and what people may do there."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.alerts.models import Alert, AlertPhase, Rule, Silence
from brokers.leases import now_ms
from brokers.registry.details import QueueDetail
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.live.topics import TOPICS
from dashboard.queries.alerts.history import PAGE_SIZE
from dashboard.zone import zone_named
from tests.alerts.rows import make_rule, make_webhook
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue

pytestmark = pytest.mark.django_db(transaction=True)


def client_of(user):
    client = Client()
    client.force_login(user)
    return client


def words(answer):
    page = answer.content.decode()
    page = page[page.index("<main") :] if "<main" in page else page
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page)).split())


@pytest.fixture
def admin():
    return client_of(make_user("mara", Role.ADMINISTRATOR))


@pytest.fixture
def shop():
    """Two vhosts, each with a queue, and a node."""
    broker = make_broker("shop")
    dead = QueueDetail(type="classic", state="running", dead_letters_of=("capture",))
    queues = [
        seen_queue("payments", "capture", ready=900, unacked=3, time_lag=794),
        seen_queue("payments", "capture.dlq", detail=dead, ready=24, time_lag=10),
        seen_queue("birch", "stock", ready=5, unacked=0, time_lag=400),
    ]
    nodes = [Seen("", "rabbit@one", {"running": 1, "memory_alarm": 0, "disk_alarm": 0})]
    for ago in (120_000, 60_000, 0):
        append_snapshot(broker, {Kind.QUEUE: queues, Kind.NODE: nodes}, at_ms=now_ms() - ago)
    return broker


def fire(rule, broker, vhost, name, slot=0, **fields):
    """Let a rule fire for an object."""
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


def test_it_shows_what_fires_with_its_current_value(shop, admin):
    rule = make_rule("Waits long", severity="critical", note="https://wiki.example/lag", above=120)
    fire(rule, shop, "payments", "capture")
    page = admin.get("/alerts", follow=True)
    assert page.redirect_chain == [("/problems", 302)]
    assert "Waits long capture" in words(page)
    assert "13 min 14 s" in words(page)
    assert f"/brokers/{shop.pk}/queue?vhost=payments&amp;name=capture" in page.text
    assert "name=capture.dlq" in page.text
    assert 'href="https://wiki.example/lag"' in page.text


def test_it_is_acknowledged_and_silenced(shop, admin):
    rule = make_rule("Waits long")
    alert = fire(rule, shop, "payments", "capture")
    asked = {"broker": shop.pk, "rule": rule.pk, "vhost": "payments"}
    admin.post("/alerts/acknowledge", asked | {"until": now_ms() - 120_000})
    alert.refresh_from_db()
    assert alert.acknowledged_ms is None, "it fired after the page was drawn"
    admin.post("/alerts/acknowledge", asked)
    assert "Acknowledged by mara" in words(admin.get("/problems"))
    admin.post("/alerts/acknowledge", asked | {"comment": "rolling back"})
    assert "“rolling back”" in words(admin.get("/problems"))

    fire(rule, shop, "birch", "stock", slot=2)
    wanted = {"broker": shop.pk, "what": f"rule={rule.pk}&vhost=birch&object=stock", "hours": "4", "reason": "known"}
    assert admin.post("/alerts/silence", wanted).status_code == 302
    assert "Silenced by mara" in words(admin.get("/problems"))
    listed = words(admin.get("/alerts/silences"))
    assert "Waits long on stock in birch on shop" in listed
    admin.post(f"/alerts/silences/{Silence.objects.get().pk}/end")
    assert "Silenced" not in words(admin.get("/problems"))


def test_acknowledging_leaves_what_is_silenced(shop, admin):
    loud, quiet = make_rule("Waits long"), make_rule("Grows")
    for rule in (loud, quiet):
        fire(rule, shop, "payments", "capture")
    wanted = {"broker": shop.pk, "what": f"rule={quiet.pk}&vhost=payments", "hours": "1", "reason": "known"}
    admin.post("/alerts/silence", wanted)
    drawn_ms = now_ms()
    card = {"broker": shop.pk, "vhost": "payments", "rule": [loud.pk, quiet.pk], "until": drawn_ms}
    admin.post("/alerts/acknowledge", card)
    assert [one.rule for one in Alert.objects.filter(acknowledged_ms__isnull=False)] == [loud]
    admin.post("/alerts/acknowledge", card | {"comment": "rolling back"})
    assert [one.rule for one in Alert.objects.filter(comment="rolling back")] == [loud]
    # The silence ended after the page was drawn: the page still says that the alert is silenced.
    Silence.objects.update(ends_ms=drawn_ms + 1)
    admin.post("/alerts/acknowledge", card)
    assert [one.rule for one in Alert.objects.filter(acknowledged_ms__isnull=False)] == [loud]


def acknowledge_row(client, rule):
    """Press *Acknowledge* on a rule's row, and return the names of all acknowledged objects."""
    forms = re.findall(r'action="/alerts/acknowledge">(.*?)</form>', client.get("/problems").text)
    [form] = [one for one in forms if f'name="rule" value="{rule.pk}"' in one and "Acknowledge</button>" in one]
    given = {name: unescape(value) for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', form)}
    assert client.post("/alerts/acknowledge", given).url == "/problems"
    return set(Alert.objects.filter(acknowledged_ms__isnull=False).values_list("object", flat=True))


def test_acknowledging_leaves_what_is_held_back_by_a_cause(shop, admin):
    down = make_rule("Node down", kind="node", measure="running", below=1)
    rule, now = make_rule("Waits long"), now_ms()
    fire(down, shop, "", "rabbit@one", began_ms=now - 300_000)
    # One began before the node went down, and stands for itself.
    fire(rule, shop, "payments", "capture", slot=0, began_ms=now - 900_000)
    fire(rule, shop, "payments", "capture.dlq", slot=1, began_ms=now - 200_000)
    assert "by a related alert: Waits long" in words(admin.get("/problems"))
    assert acknowledge_row(admin, rule) == {"capture"}
    assert "by a related alert: Waits long" in words(admin.get("/problems"))


def test_what_follows_from_a_cause_stands_below_it(shop, admin):
    cause = make_rule("No answer", kind="broker", measure="staleness", above=60, severity="critical")
    rule = make_rule("Waits long")
    fire(cause, shop, "", "shop")
    fire(rule, shop, "payments", "capture", slot=0)
    fire(rule, shop, "birch", "stock", slot=2)
    assert "Suppressed on shop by a related alert: Waits long (2)" in words(admin.get("/problems"))


def test_people_see_the_alerts_of_their_vhosts_alone(shop):
    lag, down = make_rule("Waits long"), make_rule("Node down", kind="node", measure="running", below=1)
    fire(lag, shop, "payments", "capture")
    fire(lag, shop, "birch", "stock", slot=2)
    fire(down, shop, "", "rabbit@one")
    viewer = client_of(make_user("viewer", (Role.VIEWER, shop, "birch")))
    said = words(viewer.get("/problems"))
    assert "stock" in said
    assert not [one for one in ("capture", "payments", "rabbit@one", "Node down", "Acknowledge") if one in said]
    assert viewer.get("/settings/notifications").status_code == 403
    for path in ("rules", "rules/new", f"rules/{lag.pk}", "rules/now", "rules/past"):
        assert viewer.get(f"/alerts/{path}").status_code == 403, path
    asked = {"broker": shop.pk, "rule": lag.pk}
    assert viewer.post("/alerts/acknowledge", asked | {"vhost": "birch"}).status_code == 403
    viewer.post("/alerts/acknowledge", asked | {"vhost": "payments"})
    assert not Alert.objects.filter(acknowledged_ms__isnull=False).exists()


def test_live_frames_say_what_the_page_says(shop, admin):
    rule = make_rule("Waits long")
    fire(rule, shop, "payments", "capture")
    view = TOPICS["alerts"].view(rights_of(make_user("x", Role.VIEWER)), {"tab": ""}, zone_named(""), now_ms())
    assert view.cells[f"a.{rule.pk}.{shop.pk}.loud.value"].text == "13 min 14 s"
    fire(rule, shop, "birch", "stock", slot=2, state=AlertPhase.PENDING, fired_ms=None)
    view = TOPICS["alerts"].view(rights_of(make_user("y", Role.VIEWER)), {"tab": "pending"}, zone_named(""), now_ms())
    assert f"a.{rule.pk}.{shop.pk}.pending.value" in view.cells
    assert "Pending" in words(admin.get("/alerts/pending", follow=True))


def test_it_begins_with_ready_rules(shop, admin):
    late = [
        seen_queue("payments", "capture", ready=900, unacked=3, time_lag=7940),
        seen_queue("birch", "stock", ready=5, unacked=0, time_lag=4000),
    ]
    append_snapshot(shop, {Kind.QUEUE: late}, at_ms=now_ms())
    said = words(admin.get("/alerts/rules"))
    assert re.search(r"too long Warning .*?Currently matches 2 queues: capture \(2 h [^)]+\), stock", said)
    admin.post("/alerts/templates", {"template": ["2", "99"]})
    assert [rule.name for rule in Rule.objects.all()] == ["Messages wait too long"]
    assert "queues" in words(admin.get("/alerts/rules"))
    rule = Rule.objects.get()
    admin.post(f"/alerts/rules/{rule.pk}/switch", {"on": "no"})
    assert "Messages wait too long all queues except dead-letter queues" in words(admin.get("/alerts/rules"))
    assert "Disabled" in words(admin.get("/alerts/rules"))


def test_the_recommended_rules_cover_everything_under_problems(shop, admin):
    preselected = re.findall(r'name="template"\s+value="(\d+)"\s+checked', admin.get("/alerts/rules").text)
    admin.post("/alerts/templates", {"template": preselected})
    made = set(Rule.objects.values_list("name", flat=True))
    assert {"Queue loses messages", "Queue down", "Network partition", "Memory alarm", "Node down"} < made
    assert "Connection churn" not in made
    assert "Backtest not available" in words(admin.get("/alerts/rules/past?measure=queue.down&compare=above&for=1"))


def test_a_rule_that_reaches_no_channel_says_so(shop, admin):
    make_rule("Waits long")
    make_webhook("team")
    assert "No channel" in words(admin.get("/alerts/rules"))
    form = admin.get("/alerts/rules/new")
    assert "There is no fallback channel" in words(form)
    assert 'href="/settings/notifications/new"' in form.text
    make_webhook("on-call", fallback=True)
    assert "No channel" not in words(admin.get("/alerts/rules"))


def test_channel_pages_warn_that_notifications_have_no_link(admin, settings):
    for url, warns in (("", True), ("https://warren.example.org", False)):
        settings.PUBLIC_URL = url
        for path in ("/alerts/channels", "/alerts/channels/new"):
            assert ("WARREN_TRUSTED_ORIGINS" in words(admin.get(path, follow=True))) == warns


def test_channels_are_added_and_tested(shop, admin):
    for kind in ("email", "webhook", "alertmanager"):
        assert admin.get(f"/settings/notifications/new?kind={kind}").status_code == 200
    wrong = admin.post("/settings/notifications/new?kind=webhook", {"name": "", "s-url": "nowhere"})
    assert wrong.status_code == 422
    channel = make_webhook("on-call")
    assert admin.get(f"/settings/notifications/{channel.pk}").status_code == 200
    admin.post(f"/settings/notifications/{channel.pk}/test")
    assert "Could not send a test to on-call" in words(admin.get("/settings/notifications"))
    assert "Failing since" in words(admin.get("/settings/notifications"))


@pytest.mark.parametrize("read_at_once", [400, 5])
def test_older_history_goes_on_where_the_page_ended(shop, admin, monkeypatch, read_at_once):
    """More rules fire at one poll than a page has room for; another fired before."""
    monkeypatch.setattr("dashboard.queries.alerts.history._AT_ONCE", read_at_once)
    at_ms = now_ms() - 60_000
    for number in range(PAGE_SIZE + 2):
        rule, fired_ms = make_rule(f"Rule {number:02}"), at_ms - 60_000 * (number == PAGE_SIZE + 1)
        alert = fire(rule, shop, "payments", "capture", fired_ms=fired_ms)
        alert.changes.create(at_ms=fired_ms, before="pending", after="firing")
    first = admin.get("/alerts/history")
    older = admin.get("/alerts/history" + re.search(r'href="(\?before=\d+)"', first.content.decode())[1])
    shown = [re.findall(r"Rule \d\d", words(answer)) for answer in (first, older)]
    assert shown[1] == [f"Rule {PAGE_SIZE + 1}"]
    assert sorted(shown[0] + shown[1]) == [f"Rule {number:02}" for number in range(PAGE_SIZE + 2)]


def test_the_history_has_a_line_for_what_changed_together(shop, admin):
    rule = make_rule("Waits long")
    at_ms = now_ms() - 60_000
    for slot, (vhost, name) in enumerate((("payments", "capture"), ("birch", "stock"))):
        alert = fire(
            rule,
            shop,
            vhost,
            name,
            slot=slot,
            state=AlertPhase.ENDED,
            began_ms=at_ms,
            fired_ms=at_ms,
            ended_ms=at_ms + 30_000,
        )
        alert.changes.create(at_ms=at_ms, before="pending", after="firing")
        alert.changes.create(at_ms=at_ms + 30_000, before="recovering", after="ended")
    said = words(admin.get("/alerts/history"))
    assert re.search(r"Resolved: Waits long on 2 queues \( ?shop ?\) Lasted 30 s .* Fired: Waits long", said)
    viewer = client_of(make_user("viewer", (Role.VIEWER, shop, "birch")))
    assert "Fired: Waits long on stock" in words(viewer.get("/alerts/history"))
