"""The alert dialog, and adding a channel in it or in the full form."""

import pytest

from brokers.alerts.models import Channel, Rule
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.address_guard import parse_networks
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_webhook
from tests.shell.api.conftest import make_api_client
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
NAME = "pay,in*"


@pytest.fixture
def shop(refusing_url):
    broker = make_broker("shop", management_url=refusing_url)
    queues = [snapshot_queue(vhost, name, ready=9) for vhost in ("v", "hr") for name in (NAME, "pay", "in")]
    append_snapshot(broker, {Kind.QUEUE: queues})
    return broker


@pytest.fixture
def admin():
    return signed_in(make_user("mara", Role.ADMINISTRATOR))


def open_dialog(client, shop, chart="Depth") -> Page:
    page = Page.open(client, f"/brokers/{shop.pk}/queue", vhost="v", name=NAME)
    return page.follow("Show the details").follow(f"Alert rule: {chart}")


def test_each_chart_creates_a_rule_for_its_metric_and_only_this_queue(shop, admin):
    for chart in ("Depth", "Consumer lag", "Rates", "Failure ratio"):
        dialog = open_dialog(admin, shop, chart)
        assert f"For {NAME} in v on shop." in dialog.text
        assert "so nobody is notified" in dialog.press("Save", threshold="5").text
    assert list(Rule.objects.order_by("pk").values_list("measure", "above", "window_ms")) == [
        ("ready", 5, 0),
        ("time_lag", 5, 0),
        ("publish_rate", 5, 300_000),
        ("failure_ratio", 0.05, 0),
    ]
    assert {(rule.selection.only_name, rule.vhost, rule.broker, rule.on_missing) for rule in Rule.objects.all()} == {
        (NAME, "v", "shop", "fire_if_gone")
    }
    Rule.objects.update(for_ms=10_000)
    assert "For 10 s: Ready messages > 5, or gone" in Page.open(admin, "/alerts/rules").text


def test_dialog_shows_existing_rules_and_never_overwrites_one(shop, admin):
    Rule.objects.create(name="Elsewhere", kind="queue", measure="ready", vhost="hr", above=1, changed_ms=1)
    assert "already has" not in open_dialog(admin, shop).text
    open_dialog(admin, shop).press("Save", on_missing="keep")
    first = Rule.objects.values().get(vhost="v")
    assert first["on_missing"] == "keep"
    again = open_dialog(admin, shop)
    assert f"This queue already has a rule on this metric: {first['name']}" in again.text
    refused = again.press("Save", **{"for": "1h"})
    assert (refused.status, "Enter another name" in refused.text) == (422, True)
    refused.press("Save", name="Second")
    assert Rule.objects.values().get(pk=first["id"]) == first
    assert Rule.objects.get(name="Second").for_ms == 3_600_000


def test_full_form_gets_the_dialogs_values_without_saving(shop, admin, refusing_url):
    make_webhook("ops", refusing_url)
    entered = open_dialog(admin, shop, "Rates").fields("More options")
    form = Page(admin.post("/alerts/rules/new", entered | {"threshold": "7", "window": "2m", "notify": "ops"}))
    assert not Rule.objects.exists()
    assert "Also fires if a queue is gone" in form.text
    form.press("Save")
    rule = Rule.objects.get()
    assert (rule.selection.only_name, rule.above, rule.window_ms, rule.notify) == (NAME, 7, 120_000, ["ops"])
    assert (rule.on_missing, rule.mute_recurring) == ("fire_if_gone", True)


def test_operator_of_one_vhost_saves_a_rule_but_adds_no_channel(shop, refusing_url):
    Rule.objects.create(name="Hidden", kind="queue", measure="ready", above=1, changed_ms=1)
    client = signed_in(make_user("olga", (Role.OPERATOR, shop, "v")))
    dialog = open_dialog(client, shop)
    assert "Goes to nobody Ask an administrator for a channel" in dialog.text
    assert "Hidden" not in dialog.text
    assert dialog.press("Save", **{"channel-kind": "webhook", "channel-s-url": refusing_url}).status == 403
    assert client.get("/alerts/rules/channel?channel-kind=webhook").status_code == 403
    assert "Limit the rule to vhost “v”" in dialog.press("Save", vhost="hr").text
    assert (Channel.objects.count(), Rule.objects.count()) == (0, 1)
    dialog.press("Save")
    assert Rule.objects.get(self_service=True).vhost == "v"


def test_channel_that_cannot_send_is_saved_with_its_rule_and_the_setting(shop, admin):
    with http_receiver() as receiver:
        saved = open_dialog(admin, shop).press("Save", **{"channel-kind": "webhook", "channel-s-url": receiver.url})
    assert "set WARREN_NOTIFY_NETWORKS=127.0.0.1/32 and restart Warren." in saved.text
    channel = Channel.objects.get()
    assert (channel.name, channel.enabled) == (f"127.0.0.1:{receiver.port}", True)
    assert Rule.objects.get().notify == [channel.name]
    assert {"channel.add", "rule.add"} <= set(AuditEntry.objects.values_list("action", flat=True))
    assert "can’t send" in open_dialog(admin, shop, "Rates").press("Save", notify=channel.name).text


def test_only_a_requested_test_is_sent(shop, admin, settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as receiver:
        channel = {"channel-kind": "webhook", "channel-s-url": receiver.url}
        open_dialog(admin, shop).press("Save", **channel)
        assert receiver.requests == []
        open_dialog(admin, shop, "Rates").press("Save", **channel | {"channel-name": "b", "channel-send_test": "1"})
    assert [request.json["status"] for request in receiver.requests] == ["test"]


def test_first_channel_asks_for_warrens_url_and_a_second_gets_its_own_name(shop, admin, settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    assert 'value="http://testserver"' in admin.get("/alerts/rules/channel?channel-kind=webhook").text
    with http_receiver() as receiver:
        channel = {"channel-kind": "webhook", "channel-s-url": receiver.url, "channel-send_test": "1"}
        open_dialog(admin, shop).press("Save", **channel, **{"channel-public_url": "https://warren.example.org"})
        assert "public_url" not in admin.get("/alerts/rules/channel?channel-kind=webhook").text
        open_dialog(admin, shop, "Rates").press("Save", **channel)
    assert [request.json["link"] for request in receiver.requests] == ["https://warren.example.org"] * 2
    host = f"127.0.0.1:{receiver.port}"
    assert list(Channel.objects.order_by("pk").values_list("name", flat=True)) == [host, f"{host} (2)"]


def test_errors_keep_the_values_and_add_the_channel_once(shop, admin, refusing_url):
    Rule.objects.create(name="Taken", kind="queue", measure="unacked", above=1, changed_ms=1)
    form = Page.open(admin, "/alerts/rules/new")
    channel = {"channel-kind": "webhook", "channel-name": "ops", "channel-s-url": f"{refusing_url}/hush"}
    for wrong in ({"threshold": "many"}, {"channel-s-url": "nowhere"}):
        refused = admin.post("/alerts/rules/new", form.fields("Save") | channel | {"for": "7m"} | wrong)
        assert (refused.status_code, Channel.objects.count(), Rule.objects.count()) == (422, 0, 1)
        assert {"channel-name": "ops", "for": "7m"}.items() <= Page(refused).fields("Save").items()
        assert "hush" not in refused.text
    form.press("Save", name="Taken", **channel).press("Save", name="Free")
    assert Rule.objects.get(name="Free").notify == [Channel.objects.get().name]


def test_queue_page_offers_no_dialog_to_a_viewer(shop):
    page = signed_in(make_user("vic", Role.VIEWER)).get(f"/brokers/{shop.pk}/queue", {"vhost": "v", "name": NAME})
    assert (page.status_code, "rules/threshold" in page.text) == (200, False)


@pytest.mark.parametrize("is_from_form", [True, False])
@pytest.mark.parametrize("is_first", [True, False])
def test_only_the_first_channel_is_a_fallback_by_default(shop, admin, refusing_url, is_from_form, is_first):
    if not is_first:
        make_webhook("billing-hook", refusing_url)
    if is_from_form:
        form = Page.open(admin, "/settings/notifications/new", kind="webhook")
        form.press("Save", name="new", **{"s-url": refusing_url})
    else:
        api = make_api_client(make_user("ada", Role.ADMINISTRATOR))
        api.call("POST", "/alerts/channels", {"name": "new", "kind": "webhook", "settings": {"url": refusing_url}})
    assert Channel.objects.get(name="new").fallback == is_first


def test_channel_list_warns_until_a_channel_from_the_form_is_the_fallback(admin, refusing_url):
    form = Page.open(admin, "/settings/notifications/new", kind="webhook")
    listed = form.press("Save", name="ops", fallback="", **{"s-url": refusing_url})
    assert "go to nobody" in listed.text
    assert "No team or rule uses it" in listed.text
    assert "nobody" not in listed.follow("ops").press("Save", fallback="1").text
