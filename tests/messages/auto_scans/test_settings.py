"""The settings page, the API and the status line."""

import pytest
from django.template import Context, Template

from brokers.messages.follow import safety
from brokers.messages.follow.status import get_auto_scan_status
from brokers.messages.followed.models import AutoScanRule
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.pages.test_queue_page import client_of
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user

DIALOGS = "/settings/automatic-scans"
PAGE, RULES = "/settings/messages", "/automatic-scans/rules"


@pytest.fixture
def shop(transactional_db) -> Broker:
    return make_broker("shop")


def block_queue(shop: Broker) -> None:
    shop.auto_scan_queues.create(vhost="eu", queue="<b>.dlq", attempted_ms=0, **safety.TOO_LARGE._asdict())


def test_the_page_adds_and_deletes_rules_and_explains_blocked_queues(shop):
    admin = client_of(make_user("maya", Role.ADMINISTRATOR))
    assert "No queues are followed" in admin.get(PAGE).text
    assert admin.post(f"{DIALOGS}/add", {"broker": "x"}).status_code == 422
    assert admin.post(f"{DIALOGS}/add", {"broker": shop.pk, "vhost": "e*"}).status_code == 302
    rule = AutoScanRule.objects.get(vhost="e*", stored_selection={})
    block_queue(shop)
    page = admin.get(PAGE).text
    assert all(text in page for text in ("&lt;b&gt;.dlq", *safety.TOO_LARGE[:2]))
    admin.post(f"{DIALOGS}/{rule.pk}/delete")
    assert (shop.auto_scan_rules.count(), shop.auto_scan_queues.count()) == (0, 0)
    assert {"auto_scan_rule.add", "auto_scan_rule.delete"} <= set(AuditEntry.objects.values_list("action", flat=True))


def test_the_api_manages_rules_for_administrators_only(shop):
    api, operator = make_api_client(make_user("maya", Role.ADMINISTRATOR)), make_user("leo", Role.OPERATOR)
    rule = api.call("POST", RULES, {"broker_id": shop.pk}).json()
    assert api.call("POST", RULES, {"broker_id": shop.pk}).json() == rule
    assert api.call("POST", RULES, {"broker_id": shop.pk + 1}).status_code == 404
    assert api.get(RULES)["items"] == [rule]
    assert rule == {
        "id": rule["id"],
        "warning": None,
        "broker_id": shop.pk,
        "vhost": "*",
        "queue": "*",
        "include": [],
        "exclude": [],
        "raise_delivery_counts": False,
        "mode": "scan",
    }
    block_queue(shop)
    assert api.get("/automatic-scans/queues")["items"][0]["remedy"] == safety.TOO_LARGE.remedy
    other, delete = make_api_client(operator), ("DELETE", f"{RULES}/{rule['id']}")
    for call in ("GET", RULES), ("GET", "/automatic-scans/queues"), ("POST", RULES, {"broker_id": shop.pk}), delete:
        assert other.call(*call).status_code == 403
    assert client_of(operator).get(PAGE).status_code == 403
    assert api.call(*delete).status_code == 204


def test_the_status_line_shows_each_state(shop, rf):
    def render(role: Role = Role.VIEWER) -> str:
        request = rf.get("/")
        request.user = make_user(None, role)
        template = Template("{% load auto_scans %}{% auto_scan_status broker 'eu' '<b>.dlq' %}")
        return template.render(Context({"request": request, "broker": shop}))

    assert "An administrator can change that" in render()
    assert f"{DIALOGS}/add?broker={shop.pk}&amp;vhost=eu" in render(Role.ADMINISTRATOR)
    shop.auto_scan_rules.create()
    assert "hasn’t checked yet" in render()
    row = shop.auto_scan_queues.create(vhost="eu", queue="<b>.dlq", attempted_ms=0, has_qualified=True)
    assert "Followed. Messages stay in RabbitMQ." in render()
    row.delete()
    block_queue(shop)
    assert " ".join(safety.TOO_LARGE[:2]) in render()
    shop.paused = True
    assert "Resume polling" in render()


def test_raising_delivery_counts_is_an_audited_opt_in(shop):
    user = make_user("maya", Role.ADMINISTRATOR)
    admin, api = client_of(user), make_api_client(user)
    form = admin.get(f"{DIALOGS}/add?broker={shop.pk}&include=*&raise_delivery_counts=on").text
    assert safety.DELIVERY_COUNT_RISK in form
    assert "checked" not in form.partition('name="raise_delivery_counts"')[2].partition(">")[0]
    for option in {"raise_delivery_counts": "on"}, {}:
        admin.post(f"{DIALOGS}/add", {"broker": shop.pk, **option})
        assert ("May raise delivery counts" in admin.get(PAGE).text) == bool(option)
    api.call("POST", RULES, {"broker_id": shop.pk, "raise_delivery_counts": True})
    assert AutoScanRule.objects.get().raise_delivery_counts
    entries = AuditEntry.objects.filter(action="auto_scan_rule.add").order_by("pk")
    assert [entry.intent["raise_delivery_counts"] for entry in entries] == [True, False, True]


def test_one_queue_of_a_pattern_can_be_stopped_but_not_by_a_call_without_a_mode(shop):
    rule = shop.auto_scan_rules.create(mode="collect")
    for queue in "a.dlq", "b.dlq":
        rule.collected.create(broker=shop, vhost="eu", queue=queue)
    admin = client_of(make_user("maya", Role.ADMINISTRATOR))
    values = {"broker": shop.pk, "vhost": "eu", "include": "a.dlq", "mode": "scan"}
    assert admin.post(f"{DIALOGS}/add", {**values, "scan_queues": "["}).status_code == 422
    assert admin.post(f"{DIALOGS}/add?next=//other.invalid", values).url == f"{PAGE}#scans"
    api = make_api_client(make_user("leo", Role.ADMINISTRATOR))
    assert api.call("POST", RULES, {"broker_id": shop.pk, "vhost": "eu", "queue": "b.dlq"}).status_code == 201
    assert [row.queue for row in rule.collected.all()] == ["b.dlq"]
    assert get_auto_scan_status(shop, "eu", "a.dlq").unconfirmed_rule is None
    assert get_auto_scan_status(shop, "eu", "new.dlq").unconfirmed_rule == rule
