"""Messages held by a delayed-message exchange. The test brokers lack the plugin, so its answers are recorded."""

from unittest import mock

import msgspec
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.object_details import convert_definitions_to_object_details
from brokers.rabbitmq.management.structs import Exchange
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.registry.details import ExchangeDetail
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.warren.pages import Page, signed_in


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("nodes", "count", "shown", "complete"), [(1, 1200, "1,200", True), (3, 0, "≥ 0", False), (1, None, "", None)]
)
def test_delayed_messages_are_shown(nodes: int, count: int | None, shown: str, complete: bool | None) -> None:
    answer: dict[str, object] = {"name": "later", "vhost": "/", "type": "x-delayed-message", "durable": True}
    answer |= {} if count is None else {"messages_delayed": count}
    declared = BrokerDefinitions(exchanges=[msgspec.convert(answer, Exchange)])
    [stored] = convert_definitions_to_object_details(declared, {}).details[Kind.EXCHANGE].values()
    detail = msgspec.json.decode(stored, type=ExchangeDetail)
    broker, user = make_broker("shop"), make_user("v", Role.VIEWER)
    append_snapshot(broker, {Kind.EXCHANGE: [SnapshotObject("/", "later", {}, detail)]}, whole={"nodes": nodes})

    [item] = make_api_client(user).get(f"/brokers/{broker.pk}/exchanges")["items"]
    assert (item["messages_delayed"], item["messages_delayed_complete"]) == (count, complete)
    client = signed_in(user)
    assert f"x-delayed-message — {shown or '—'}" in Page.open(client, f"/brokers/{broker.pk}/exchanges").text
    header = b"".join(client.get(f"/brokers/{broker.pk}/exchanges?format=csv")).decode("utf-8-sig").splitlines()[0]
    assert header == (
        "at,broker,name,vhost,type,policy,publish_rate,confirm_rate,return_rate,drop_rate,"
        "messages_delayed,messages_delayed_complete"
    )
    with mock.patch.object(OperationCalls, "fetch_json", side_effect=[answer, [], []]):
        page = Page.open(client, f"/brokers/{broker.pk}/exchange", vhost="/", name="later")
    assert f"Delayed messages {shown or '—'}" in page.text
