"""The page that declares a queue, on a real broker."""

from collections.abc import Callable
from functools import partial

import pytest

from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, register
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
Open = Callable[..., Page]


@pytest.fixture
def new_queue(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Open:
    """Open the page as the administrator of the test's vhost."""
    shop = register(any_broker)
    read(shop)
    tick(shop)
    client = signed_in(make_user("ada", (Role.ADMINISTRATOR, shop, vhost)))
    return partial(Page.open, client, f"/brokers/{shop.pk}/queues/new")


def test_queue_is_declared_with_type_specific_arguments(new_queue: Open, any_broker: TestBroker, vhost: str) -> None:
    entered = {
        "x-max-length": "10,000",
        "x-dead-letter-exchange": "dlx",
        "x-overflow": "reject-publish",
        "x-single-active-consumer": "true",
        # Only classic queues accept this argument.
        "x-max-priority": "high",
    }
    page = new_queue().press("Declare queue", name="orders", **entered)
    assert "Queue orders was declared." in page.text
    made = any_broker.api("GET", f"queues/{vhost}/orders")
    assert made["durable"]
    assert made["arguments"] == {
        "x-queue-type": "quorum",
        "x-max-length": 10_000,
        "x-dead-letter-exchange": "dlx",
        "x-overflow": "reject-publish",
        "x-single-active-consumer": True,
    }


def test_vhost_administrator_sees_the_reason_for_a_rabbitmq_error(new_queue: Open, any_broker: TestBroker) -> None:
    page = new_queue().press("Declare queue", name="orders", **{"x-dead-letter-routing-key": "dead"})
    assert "routing_key_but_no_dlx_defined" in page.text
    assert "Correct the request and try again." in page.text
    assert "127.0.0.1" not in page.text


@all_cases(
    ("entered", "detail"),
    [
        ({"name": ""}, "This field is required."),
        ({"name": "q" * 256}, "Enter at most 255 bytes."),
        ({"x-message-ttl": "1,5"}, "1,5 is ambiguous."),
        ({"x-overflow": "explode"}, "Choose one of the options."),
        ({"x-message-ttl": "-1"}, "shop rejected the request"),
    ],
)
def test_invalid_input_shows_error_and_declares_nothing(
    new_queue: Open, any_broker: TestBroker, vhost: str, entered: dict[str, str], detail: str
) -> None:
    page = new_queue(type="classic").press("Declare queue", **{"name": "orders", **entered})
    assert page.status == 422
    assert detail in page.text
    assert any_broker.api("GET", f"queues/{vhost}") == []


def test_page_warns_about_matching_policies_and_existing_names(
    new_queue: Open, any_broker: TestBroker, vhost: str
) -> None:
    any_broker.api("PUT", f"policies/{vhost}/limits", {"pattern": "^orders", "definition": {"max-length": 500}})
    any_broker.api("PUT", f"operator-policies/{vhost}/ttl", {"pattern": "^orders", "definition": {"message-ttl": 900}})
    any_broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    page = new_queue(name="orders.eu", type="classic", **{"x-max-length": "20"})
    assert "Matching policy limits Operator policy ttl" in page.text
    assert "max-length 500 → 20 argument" in page.text
    assert "already exists" not in page.text
    taken = new_queue(name="mails")
    assert f"A queue with this name already exists in {vhost}." in taken.text
    assert "Matching policy None" in taken.text
    assert [one["name"] for one in any_broker.api("GET", f"queues/{vhost}")] == ["mails"]
