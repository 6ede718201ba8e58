"""Usage from polling alone, and its pages and API, on a broker without the event exchange."""

import pytest

from brokers.access.usage.evidence import read_user_activity
from brokers.access.usage.models import UsageState
from brokers.access.usage.polling import record_user_activity_after_poll
from brokers.access.usage.publishers import resolve_unknown_exchanges
from brokers.access.usage.store import ActivityKey
from brokers.polling.definitions.fetch import fetch_definitions
from brokers.registry.connections import get_http_clients_or_raise
from brokers.topology.clients import Client
from dashboard.accounts.models import AuditEntry, Role
from tests.access.usage.conftest import add_user, connect_as, observe
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture
def app_user(broker, vhost):
    user = add_user(broker, vhost, "app")
    yield user
    broker.delete_user(user)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("properties", "library"), [({}, "Pika Python Client Library"), ({"client_api": "NServiceBus"}, "NServiceBus")]
)
def test_polling_records_which_users_consume(broker, vhost, app_user, properties, library):
    shop = register_test_broker(broker)
    with connect_as(broker, vhost, app_user, "billing 17", **properties) as connection:
        channel = connection.channel()
        channel.basic_consume(channel.queue_declare("invoices", durable=True).method.queue, print)

        def polled():
            record_user_activity_after_poll(shop, fetch_definitions(get_http_clients_or_raise(shop)))
            usage = read_user_activity(shop, app_user, vhost, 0)
            return usage.uses and usage.clients and usage

        usage = wait_until(polled, 60, "the consumer")
    assert [(use.permission, use.name) for use in usage.uses] == [("read", "invoices")]
    assert [(one.name, one.library, one.protocol, one.starts) for one in usage.clients] == [
        ("billing *", library, "AMQP 0-9-1", 0)
    ]
    assert [spot.code for spot in usage.get_monitoring_limitations("write")] == ["no_events"]


def test_page_explains_how_to_enable_the_event_exchange(broker, vhost):
    shop, client = register_test_broker(broker), signed_in(make_user(None, Role.ADMINISTRATOR))
    page = Page.open(client, f"/brokers/{shop.pk}/access/usage")
    assert "rabbitmq-plugins enable rabbitmq_event_exchange" in page.text
    refused = page.follow("Enable listener…").press("Enable listener", vhost=vhost)
    assert f"amq.rabbitmq.event was not found in vhost “{vhost}”" in refused.text
    body = {"listening": True, "vhost": vhost}
    assert client.put(f"/api/v1/brokers/{shop.pk}/usage", body, "application/json").status_code == 409
    assert not UsageState.objects.get(broker=shop).listening
    assert AuditEntry.objects.filter(action="usage.enable").count() == 2


def test_members_see_usage_only_in_their_vhosts(broker, vhost, app_user):
    shop = register_test_broker(broker)
    observe(
        shop,
        ActivityKey(app_user, vhost, "consume", "queue", "<b>ours"),
        ActivityKey(app_user, "", "failed_sign_in", name="STOMP"),
    )
    observe(
        shop, *(ActivityKey(app_user, "other", operation, "queue", "theirs") for operation in ("consume", "refused"))
    )
    url = f"/brokers/{shop.pk}/access/user"
    whole = Page.open(signed_in(make_user(None, Role.OPERATOR)), url, name=app_user).text
    assert all(text in whole for text in ("<b>ours", "theirs", "1 over STOMP"))

    member = signed_in(make_user(None, (Role.OPERATOR, shop, vhost)))
    limited = Page.open(member, url, name=app_user).text
    assert [text in limited for text in ("<b>ours", "theirs", "STOMP")] == [True, False, False]
    api = f"/api/v1/brokers/{shop.pk}/usage"
    assert member.get(f"{api}/user", {"user": app_user, "vhost": vhost}).json()["uses"][0]["name"] == "<b>ours"
    assert member.get(f"{api}/user", {"user": app_user, "vhost": "other"}).status_code in {403, 404}
    assert member.get(api).status_code == member.get(f"/brokers/{shop.pk}/access/usage").status_code == 403
    assert member.put(api, {"listening": False}, "application/json").status_code == 403


def test_publish_rate_is_split_among_exchanges():
    shop = make_broker()
    observe(shop, ActivityKey("app", "v", "publish", "exchange", "orders", client="web-*"), rate=3)
    observe(shop, ActivityKey("app", "v", "publish", "exchange", "amq.default", client="web-*"), rate=1)
    clients = [Client("v", name, publishes={None: 8.0}) for name in ("web-1", "other")]
    assert [one.publishes for one in resolve_unknown_exchanges(shop.pk, "v", clients)] == [
        {"orders": 6, "": 2},
        {None: 8},
    ]
