"""The policy list, page and form, on a real broker."""

import re

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, register
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
_DEAD_LETTERS = {"pattern": "^orders", "priority": 4, "definition": {"dead-letter-exchange": "dlx"}}


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Broker:
    for name in ("orders.created", "mails"):
        any_broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True})
    found = register(any_broker)
    read(found)
    tick(found)
    return found


@pytest.fixture
def admin() -> Client:
    return signed_in(make_user("root", Role.ADMINISTRATOR))


def test_new_policy_is_previewed_saved_and_listed(shop, admin, any_broker, vhost):
    base = f"/brokers/{shop.pk}"
    form = Page.open(admin, f"{base}/policies").follow("Add policy…")
    entered = {"vhost": vhost, "name": "limits", "pattern": "^orders[.]", "key": "max-length", "value": "5,000"}
    assert "1 queue without a policy will get limits" in Page.open(admin, f"{base}/policy/edit", **entered).text
    for wrong, message in (
        ({"value": ""}, "max-length: enter both a key and a value."),
        ({"key": "", "value": ""}, "Enter at least one key"),
        ({"key": ["expires", "expires"], "value": ["1", "2"]}, "expires is entered twice."),
        ({"priority": "high"}, "Enter a number, such as"),
    ):
        assert message in form.press("Save", **{**entered, **wrong}).text
    listed = form.press("Save", **entered)
    assert listed.address == f"{base}/policies?vhost="
    assert f"{vhost} ^orders[.] Queues max-length: 5,000 0 1" in listed.text
    assert any_broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 5000}
    exists = form.press("Save", **{**entered, "value": "6000"})
    assert "Policy limits already exists" in exists.text
    exists.press("Save")
    assert any_broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 6000}


def test_new_policy_is_prefilled_from_the_effective_policy(shop, admin, any_broker, vhost):
    any_broker.api("PUT", f"policies/{vhost}/dead", _DEAD_LETTERS)
    url = f"/brokers/{shop.pk}/policy"
    Page.open(admin, f"{url}/edit", vhost=vhost, queue="orders.created").press("Save")
    saved = any_broker.api("GET", f"policies/{vhost}/orders.created")
    assert (saved["pattern"], saved["priority"]) == (r"^orders\.created$", 5)
    assert saved["definition"] == _DEAD_LETTERS["definition"]
    assert "Edit policy orders.created" in Page.open(admin, f"{url}/edit", vhost=vhost, queue="orders.created").text
    assert "orders.created classic queue Overridden" in Page.open(admin, url, vhost=vhost, name="dead").text
    answer = Page.open(admin, f"/brokers/{shop.pk}/policies", vhost=vhost, queue="orders.created")
    assert "orders.created applies. Also matching: dead." in answer.text


def test_member_sees_only_policies_of_own_vhosts(shop, any_broker, vhost):
    any_broker.api("PUT", f"policies/{vhost}/dead", _DEAD_LETTERS)
    base = f"/brokers/{shop.pk}"
    viewer = signed_in(make_user("ada", (Role.VIEWER, shop, vhost)))
    page = Page.open(viewer, f"{base}/policies")
    assert "dead-letter-exchange: dlx" in page.text
    assert not page.links.keys() & {"Add policy…", "Edit dead"}
    entered = {"vhost": vhost, "name": "cap", "key": "expires", "value": "100000"}
    assert viewer.post(f"{base}/policy/edit", entered).status_code == 403
    other = signed_in(make_user("bob", (Role.ADMINISTRATOR, shop, f"not-{vhost}")))
    assert "dlx" not in Page.open(other, f"{base}/policies").text
    for path in ("policy", "policy/edit"):
        assert other.get(f"{base}/{path}", {"vhost": vhost, "name": "dead"}).status_code == 404


def test_failed_read_shows_error_instead_of_empty_list(admin):
    with misbehaving_server(respond_with({"error": "not_authorized"}, 401)) as server:
        base = f"/brokers/{make_broker('shop', management_url=server.url).pk}"
        page = Page.open(admin, f"{base}/policies")
        assert "Could not read the policy." in Page.open(admin, f"{base}/policy", vhost="eu", name="cap").text
        form = Page.open(admin, f"{base}/policy/edit", vhost="eu")
        refused = form.press("Save", name="cap", key="expires", value="1")
    assert refused.status == 422
    assert "Could not read the current policies." in refused.text
    assert "Could not read the policies." in page.text
    assert "No policies" not in page.text


def test_going_back_from_the_confirmation_keeps_the_draft(shop, admin, any_broker, vhost):
    message = {"properties": {}, "routing_key": "mails", "payload": "x", "payload_encoding": "string"}
    any_broker.api("POST", f"exchanges/{vhost}/amq.default/publish", message)
    form = Page.open(admin, f"/brokers/{shop.pk}/policy/edit", vhost=vhost)
    draft = {"name": "cap", "pattern": "^mails$", "key": ["max-length", "expires"], "value": ["0", "900000"]}
    confirmation = form.press("Save and drop messages…", **draft)
    assert "csrf" not in confirmation.links["Back"]
    back = admin.get(confirmation.links["Back"])
    assert back.context["form"].get_entered_policy().keys == {"max-length": 0, "expires": 900000}
    assert Page(back).fields("Save").items() >= {"vhost": vhost, "name": "cap", "pattern": "^mails$"}.items()


@pytest.mark.slow
def test_values_with_units_reach_the_broker_as_numbers(shop, admin, any_broker, vhost):
    base, api = f"/brokers/{shop.pk}", make_api_client(make_user("ada", Role.ADMINISTRATOR))
    typed = {"message-ttl": "1h", "max-length": "10k", "max-length-bytes": "512Mi", "max-age": "2 weeks"}
    expected = {"message-ttl": 3_600_000, "max-length": 10_000, "max-length-bytes": 2**29, "max-age": "14D"}
    form, policy = Page.open(admin, f"{base}/policy/edit"), {"vhost": vhost, "pattern": "^none"}
    assert "1,5 is ambiguous" in form.press("Save", **policy, name="form", key="message-ttl", value="1,5").text
    form.press("Save", **policy, name="form", key=list(typed), value=list(typed.values()))
    assert "/policies" in Page.open(admin, f"{base}/policy/edit", vhost=vhost, name="form").press("Save").address
    assert api.status(f"{base}/operations/policy.set", "POST", policy | {"name": "api", "definition": typed}) == 200
    for name in ("form", "api"):
        assert any_broker.api("GET", f"policies/{vhost}/{name}")["definition"] == expected

    Page.open(admin, f"{base}/queues/new", vhost=vhost).press("Declare queue", name="ttl", **{"x-message-ttl": "1 hr"})
    assert any_broker.api("GET", f"queues/{vhost}/ttl")["arguments"]["x-message-ttl"] == 3_600_000
    retry = Page.open(admin, f"{base}/topology/retry", vhost=vhost, queue="mails", waits="5s 30s 5m")
    assert re.findall(r'message-ttl": (\d+)', retry.text) == ["5000", "30000", "300000"]
