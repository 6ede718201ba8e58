"""The publishing mode that the channel list and the Publishers page show."""

import pytest

from dashboard.accounts.models import Role
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.warren.pages import Page, signed_in

CONNECTION = "10.0.0.7:40000 -> 10.0.0.1:5672"


class NewChannelCluster(SimulatedCluster):
    """A cluster with a channel that has enabled confirms and published, but hasn't emitted statistics since."""

    def _build_api_response(self, segments, node):
        if segments[0] == "connections":
            return [{"name": CONNECTION, "vhost": "/", "user_provided_name": "order-api", "protocol": "AMQP 0-9-1"}]
        if segments[0] == "channels":
            names = {"name": f"{CONNECTION} (1)", "number": 1, "vhost": "/", "connection_details": {"name": CONNECTION}}
            return [{**names, "confirm": False, "message_stats": {"publish": 1, "confirm": 1}}]
        return super()._build_api_response(segments, node)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_new_channel_with_confirms_is_shown_with_them(read, tick):
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    with NewChannelCluster() as cluster:
        cluster.declare("orders")
        shop = make_broker("shop", management_url=cluster.url())
        read(shop)
        tick(shop)
        publishers = Page.open(client, "/publishers").text
        assert "order-api" in publishers
        assert "No confirms" not in publishers
        assert " confirm " in Page.open(client, f"/brokers/{shop.pk}/channels").text.partition("Channel 1")[2]
