"""Tests for the operation forms and their confirmations, on a real broker."""

import json
import re

import pika
import pytest
from django.test import Client

from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, register
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Broker:
    any_broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    any_broker.api("PUT", f"exchanges/{vhost}/orders", {"type": "topic"})
    found = register(any_broker)
    read(found)
    tick(found)
    return found


@pytest.fixture
def admin() -> Client:
    return signed_in(make_user("root", Role.ADMINISTRATOR))


def form(client: Client, broker: Broker, operation: str, /, **given: str) -> Page:
    return Page.open(client, f"/brokers/{broker.pk}/operations/{operation}", **given)


def keys(broker: TestBroker, vhost: str) -> list[str]:
    """Return the routing keys of the bindings of `orders`."""
    return sorted(one["routing_key"] for one in broker.api("GET", f"exchanges/{vhost}/orders/bindings/source"))


def names(broker: TestBroker, place: str) -> set[str]:
    return {one["name"] for one in broker.api("GET", place)}


def fill(connection: pika.BlockingConnection, count: int) -> None:
    channel = connection.channel()
    channel.confirm_delivery()
    for _ in range(count):
        channel.basic_publish("", "mails", b"x")


def ready(connection: pika.BlockingConnection) -> int:
    return int(connection.channel().queue_declare("mails", passive=True).method.message_count)


# The form of `vhost.unprotect` is for a protected vhost.
@pytest.mark.slow
@all_cases("name", OPERATIONS.keys() - {"vhost.unprotect"})
def test_every_form_shows_its_description_and_fields(shop: Broker, admin: Client, vhost: str, name: str) -> None:
    operation = OPERATIONS[name]
    page = form(admin, shop, name, **({"vhost": vhost} if any(f.name == "vhost" for f in operation.fields) else {}))
    assert operation.says in page.text
    assert [field.label for field in operation.fields if field.label not in page.text] == []
    assert page.fields("Save" if name == "vhost.set" else operation.title).get("vhost", vhost) == vhost
    assert page.links["Cancel"].startswith((f"/brokers/{shop.pk}", "/queues"))
    if operation.lasting:
        assert f"This can’t be undone. {operation.lasting}" in page.text


def test_new_vhost_form_has_a_name_input(shop: Broker, admin: Client) -> None:
    page = read_html(admin.get(f"/brokers/{shop.pk}/operations/vhost.set"))
    assert re.search(r'<input[^>]* name="vhost"', page)


def test_declaring_an_exchange_can_be_undone(shop: Broker, admin: Client, any_broker: TestBroker, vhost: str) -> None:
    page = form(admin, shop, "exchange.declare", vhost=vhost).press(
        "Declare exchange", name="refunds", internal="1", arguments='{"alternate-exchange": "orders"}'
    )
    assert "Exchange refunds was declared." in page.text
    assert page.path == f"/brokers/{shop.pk}/exchange"
    made = any_broker.api("GET", f"exchanges/{vhost}/refunds")
    assert (made["type"], made["durable"], made["auto_delete"], made["internal"]) == ("direct", True, False, True)
    assert made["arguments"] == {"alternate-exchange": "orders"}
    preview = Page.open(admin, "/settings/audit").follow("Undo: Declare exchange refunds")
    assert "Change to undo: Exchange refunds was declared." in preview.text
    undone = page.press("Undo")
    assert "Removed exchange refunds." in undone.text
    assert undone.path == f"/brokers/{shop.pk}/exchanges"
    assert "Undo…" not in Page.open(admin, "/settings/audit").text
    assert "refunds" not in names(any_broker, f"exchanges/{vhost}")
    assert "This was already undone." in page.press("Undo").text


@all_cases(
    ("entered", "detail"),
    [
        ({"name": ""}, "This field is required."),
        ({"name": "é" * 128}, "Enter at most 255 bytes."),
        ({"priority": "high"}, "Enter a number, such as"),
        ({"definition": "max-length: 5"}, "Invalid JSON at line 1, column 1."),
        ({"definition": "[5]"}, "Enter a JSON object."),
        ({"apply_to": "vhosts"}, "Choose one of: all, queues,"),
        ({"definition": '{"max-lenght": 5}'}, "not recognised policy settings"),
    ],
)
def test_invalid_input_shows_error_and_changes_nothing(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str, entered: dict[str, str], detail: str
) -> None:
    sent = {"name": "limits", "pattern": "^mails$", "definition": '{"max-length": 5}', **entered}
    page = form(admin, shop, "policy.set", vhost=vhost).press("Set policy", **sent)
    assert page.status == 422
    assert detail in page.text
    kept = page.fields("Set policy")
    assert (kept["name"], kept["pattern"], kept["definition"]) == (sent["name"], "^mails$", sent["definition"])
    assert any_broker.api("GET", f"policies/{vhost}") == []


def test_form_is_prefilled_and_keeps_unchanged_values(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    policy = {"pattern": "^mails$", "apply-to": "queues", "priority": 3, "definition": {"max-length": 5}}
    any_broker.api("PUT", f"policies/{vhost}/limits", policy)
    page = form(admin, shop, "policy.set", vhost=vhost, name="limits")
    assert json.loads(page.fields("Save")["definition"]) == {"max-length": 5}
    assert "Policy limits was saved." in page.press("Save", priority="1,000").text
    saved = any_broker.api("GET", f"policies/{vhost}/limits")
    assert {name: saved[name] for name in policy} == {**policy, "priority": 1000}


def test_adding_a_binding_redirects_to_the_previous_page(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    given = {"vhost": vhost, "source": "orders", "destination": "mails"}
    back = f"/brokers/{shop.pk}/operations"
    page = form(admin, shop, "binding.add", **given, back=back).press("Bind", routing_key="paid.#")
    assert "mails was bound to orders." in page.text
    assert page.path == back
    # A URL on another site is not followed.
    elsewhere = form(admin, shop, "binding.add", **given).press("Bind", routing_key="sent", back="//shop.invalid/")
    assert elsewhere.path == f"/brokers/{shop.pk}/queue"
    assert keys(any_broker, vhost) == ["paid.#", "sent"]


def test_binding_form_suggests_exchanges_and_corrects_a_typo(shop: Broker, any_broker: TestBroker, vhost: str) -> None:
    client = signed_in(make_user("ada", (Role.ADMINISTRATOR, shop, vhost)))
    given = {"vhost": vhost, "destination": "mails"}
    suggested = client.get(f"/brokers/{shop.pk}/operations/binding.add", given).context["form"].suggestions
    assert suggested["source"][0] == "orders"
    page = form(client, shop, "binding.add", **given)
    assert f"Broker shop Vhost {vhost} To queue mails" in page.text
    misspelled = page.press("Bind", source="order")
    assert f'There is no exchange "order" in vhost "{vhost}". Did you mean "orders"?' in misspelled.text
    gone = page.press("Bind", source="orders", destination="xyz")
    assert f'There is no queue "xyz" in vhost "{vhost}". Check the name' in gone.text
    assert keys(any_broker, vhost) == []


def test_purging_requires_typing_the_queue_name(
    shop: Broker, admin: Client, vhost: str, amqp: pika.BlockingConnection
) -> None:
    fill(amqp, 3)
    question = form(admin, shop, "queue.purge", vhost=vhost, name="mails")
    assert "Purge mails?" in question.text
    assert "Up to 3 messages will be deleted on shop." in question.text
    question = question.press("Purge mails", typed="m")
    assert "Type mails to confirm. Nothing was changed." in question.text
    assert ready(amqp) == 3
    done = question.press("Purge mails", typed="mails")
    assert "Queue mails was purged. This deleted 3 messages." in done.text
    assert "Undo" not in done.text
    assert ready(amqp) == 0


def test_undoing_a_queue_deletion_restores_its_bindings(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    bound = [f"key{number}" for number in range(6)]
    channel = amqp.channel()
    for key in bound:
        channel.queue_bind("mails", "orders", key)
    fill(amqp, 1)
    question = form(admin, shop, "queue.delete", vhost=vhost, name="mails")
    assert "1 ready, no consumers. 1 This also deletes 6 bindings: orders → mails (routing key “key" in question.text
    assert ") and 2 more. Undo restores the queue and its bindings, but not its messages." in question.text
    done = question.press("Delete mails", typed="mails")
    assert "Queue mails was deleted." in done.text
    assert names(any_broker, f"queues/{vhost}") == set()
    assert "Restored mails and its 6 bindings. Its message was not restored." in done.press("Undo").text
    assert keys(any_broker, vhost) == bound
    assert ready(amqp) == 0


def test_confirmation_for_deleting_an_exchange_lists_its_bindings(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    any_broker.api("POST", f"bindings/{vhost}/e/orders/q/mails", {"routing_key": "paid.#"})
    question = form(admin, shop, "exchange.delete", vhost=vhost, name="orders")
    assert "1 binding: orders → mails (routing key “paid.#”)." in question.text
    done = question.press("Delete orders")
    assert "Exchange orders was deleted." in done.text
    assert done.path == f"/brokers/{shop.pk}/exchanges"
    assert "orders" not in names(any_broker, f"exchanges/{vhost}")
    assert (
        f"There is no exchange orders in {vhost}"
        in form(admin, shop, "exchange.delete", vhost=vhost, name="orders").text
    )


@pytest.mark.slow
def test_deleting_a_policy_shows_how_many_queues_are_affected(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    any_broker.api("PUT", f"policies/{vhost}/limits", {"pattern": "^mails$", "definition": {"max-length": 5}})
    wait_until(lambda: any_broker.api("GET", f"queues/{vhost}")[0].get("policy"), 90, "the queue has the policy")
    question = form(admin, shop, "policy.delete", vhost=vhost, name="limits")
    assert "This policy applies to 1 queue." in question.text
    assert "Policy limits was deleted." in question.press("Delete limits").text
    assert any_broker.api("GET", f"policies/{vhost}") == []


def test_a_viewer_gets_no_form_and_changes_nothing(shop: Broker, any_broker: TestBroker, vhost: str) -> None:
    viewer = signed_in(make_user("viewer", Role.VIEWER))
    page = form(viewer, shop, "queue.delete", vhost=vhost, name="mails")
    assert "You don’t have permission for this operation." in page.text
    assert "will be deleted" not in page.text
    assert viewer.post(page.path, {"vhost": vhost, "name": "mails", "typed": "mails"}).status_code == 403
    assert names(any_broker, f"queues/{vhost}") == {"mails"}


def test_vhost_settings_can_be_changed_and_undone(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    any_broker.api("PUT", f"vhosts/{vhost}", {"description": "The shop", "tags": "eu,live"})
    settings = Page.open(admin, f"/brokers/{shop.pk}/access/vhost", name=vhost).follow("Settings…")
    asked = settings.press("Save", tracing="1", default_queue_type="quorum")
    is_ignored = any_broker.release < (3, 12)
    assert f"{vhost} {'stays classic' if is_ignored else 'has 1 classic queue: mails'}." in asked.text
    assert any_broker.api("GET", f"vhosts/{vhost}").get("default_queue_type") != "quorum"
    page = asked.press("Set vhost")
    assert f"Vhost {vhost} was saved." in page.text
    assert "tracing is on" in page.text
    saved = any_broker.api("GET", f"vhosts/{vhost}")
    assert (saved["description"], saved["tags"], saved["tracing"]) == ("The shop", ["eu", "live"], True)
    assert (saved.get("default_queue_type") == "quorum") is not is_ignored
    if any_broker.release >= (4,):
        assert "Queues are quorum by default" in page.text
    assert "tracing is on" not in page.press("Undo").text
    assert any_broker.api("GET", f"vhosts/{vhost}")["tracing"] is False


def test_dry_run_counts_the_queues_of_the_old_default_type(shop: Broker, any_broker: TestBroker, vhost: str) -> None:
    if any_broker.release < (3, 12):
        pytest.skip("This version can't change a vhost's default queue type.")
    any_broker.api("PUT", f"queues/{vhost}/replies", {"durable": True, "auto_delete": True})
    any_broker.api("PUT", f"queues/{vhost}/jobs", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    # An administrator can change a vhost without having permissions in it.
    any_broker.api("DELETE", f"permissions/{vhost}/{any_broker.username}")
    api = make_api_client(make_user("ada", Role.ADMINISTRATOR))

    def set_vhost(**fields: object) -> dict:
        response = api.call("POST", f"/brokers/{shop.pk}/operations/vhost.set", {"vhost": vhost, **fields})
        assert response.status_code == 200, response.content
        return response.json()

    [note] = set_vhost(default_queue_type="quorum", dry_run=True)["preview"]["notes"]
    assert note.startswith(f"Vhost {vhost} has 1 classic queue: mails.")
    for unchanged in ({"default_queue_type": "classic"}, {"description": "Shop"}):
        assert set_vhost(**unchanged, dry_run=True)["preview"]["notes"] == []
    # Scripts need no confirmation.
    saved = set_vhost(default_queue_type="quorum")
    assert "was saved" in saved["sentence"]
    undo = api.call("POST", f"/brokers/{shop.pk}/operations/undo", {"entry": saved["entry"], "dry_run": True})
    assert "has 1 quorum queue: jobs." in undo.json()["preview"]["notes"][-1]


def test_api_result_says_if_the_default_queue_type_was_ignored(broker, vhost):
    shop, api = register(broker), make_api_client(make_user("ada", Role.ADMINISTRATOR))
    fields = {"vhost": vhost, "default_queue_type": "quorum"}
    result = api.call("POST", f"/brokers/{shop.pk}/operations/vhost.set", fields).json()
    is_ignored = broker.api("GET", f"vhosts/{vhost}").get("default_queue_type") != "quorum"
    assert (f"The default queue type of vhost {vhost} stays classic." in result["sentence"]) is is_ignored


def test_form_warns_about_a_trailing_space(shop: Broker, admin: Client, vhost: str) -> None:
    page = form(admin, shop, "exchange.declare", vhost=vhost).press("Declare exchange", name="refunds ")
    assert "ends with a space" in page.text
