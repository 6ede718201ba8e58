"""Reading permissions and vhosts while a vhost is being deleted."""

import pytest

from brokers.access.records import Key, RecordKind
from brokers.access.state import fetch_records
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.client import Management
from tests.support.builders import make_broker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with, route_by_path

# How RabbitMQ 3.10 and 4.3 list a vhost during its deletion.
GOING = [[], {"recv_oct": 770, "metadata": {"default_queue_type": "classic"}, "default_queue_type": "classic"}]


@pytest.mark.django_db
def test_vhost_listed_without_a_name_is_skipped():
    paths = {f"/api/{name}": respond_with([]) for name in ("users", "permissions", "topic-permissions", "vhost-limits")}
    paths["/api/vhosts"] = respond_with([{"name": "shop"}, *GOING])
    with misbehaving_server(route_by_path(paths)) as there:
        assert list(fetch_records(make_broker(management_url=there.url))) == [Key(RecordKind.VHOST, vhost="shop")]
        assert [vhost.name for vhost in Management(Endpoint(there.url, "watch", "x")).list_vhosts()] == ["shop"]
