"""Access and vhosts are read while somebody deletes a vhost."""

import pytest

from brokers.access.records import Key, RecordKind
from brokers.access.state import records_now
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management import Management
from tests.support.builders import make_broker
from tests.support.misbehaving import answers, by_path, misbehaving

# What 3.10 and 4.3 list in that moment.
GOING = [[], {"recv_oct": 770, "metadata": {"default_queue_type": "classic"}, "default_queue_type": "classic"}]


@pytest.mark.django_db
def test_a_vhost_that_is_listed_without_its_name_is_left_out():
    paths = {f"/api/{name}": answers([]) for name in ("users", "permissions", "topic-permissions", "vhost-limits")}
    paths["/api/vhosts"] = answers([{"name": "shop"}, *GOING])
    with misbehaving(by_path(paths)) as there:
        assert list(records_now(make_broker(management_url=there.url))) == [Key(RecordKind.VHOST, vhost="shop")]
        assert [vhost.name for vhost in Management(Endpoint(there.url, "watch", "x")).vhosts()] == ["shop"]
