"""The pages of a cluster, of a node, and of a stream's publishers, on real brokers."""

import pytest

from brokers.rabbitmq.management.cluster import NodeDetail
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import register
from tests.support.builders import make_broker, make_user
from tests.support.traffic.stream_reader import stalled_stream
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def part(client):
    """A function that fetches the lazily loaded part of a page."""
    client.force_login(make_user("vera", Role.VIEWER))
    return lambda address, **query: read_html(client.get(address, query, headers={"HX-Request": "true"}))


def test_cluster_page_shows_checks_and_feature_flags(broker, part):
    page = f"/brokers/{register(broker).pk}/cluster"
    # Checks answer 500 while another test deletes a vhost.
    text = wait_until(lambda: "quorum_queue" in (text := part(page)) and text, 60, "the checks")
    assert "All vhosts are running" in text
    assert ("Requires RabbitMQ 3.13" in text) == (broker.release < (3, 13))


def test_monitoring_user_can_read_health_checks_and_nodes(broker, watcher, part):
    shop = make_broker(management_url=broker.management, username=watcher[0], password=watcher[1])
    page = f"/brokers/{shop.pk}/cluster"
    wait_until(lambda: "All vhosts are running" in part(page), 60, "the checks")
    # A busy node sometimes returns no breakdown.
    node = broker.api("GET", "nodes")[0]["name"]
    wait_until(lambda: "Code and atoms" in part(f"{page}/node", name=node), 60, "the memory breakdown")
    assert "No such node" in part(f"{page}/node", name="rabbit@gone")


def test_unreachable_broker_shows_an_error(part):
    assert "127.0.0.1:9" in part(f"/brokers/{make_broker().pk}/cluster")


def test_vhost_user_cannot_open_cluster_or_node_page(client):
    shop = make_broker()
    client.force_login(make_user("ada", (Role.ADMINISTRATOR, shop, "mine")))
    for page in ("cluster", "cluster/node?name=x"):
        assert client.get(f"/brokers/{shop.pk}/{page}", headers={"HX-Request": "true"}).status_code == 403


def test_unknown_memory_category_is_grouped_as_other():
    memory = {"quorum_ets": 2, "quorum_queue_procs": 5, "of_4_9": 3, "strategy": "rss", "total": {"rss": 10}}
    assert NodeDetail(memory=memory).group_memory_by_category() == [("Quorum queues", 7), ("Other", 3)]
    assert NodeDetail(memory="not_available").group_memory_by_category() == []


@pytest.mark.slow
def test_a_stream_lists_its_publishers(broker, vhost, part, read, tick):
    with stalled_stream(broker, vhost, "ledger", "audit") as stream:
        stream.publish(27)  # after the 10 that it begins with
        shop = register(broker)

        def publishers():
            read(shop)
            tick(shop)
            page = part(f"/brokers/{shop.pk}/queue/routing", vhost=vhost, name="ledger")
            return page.partition("<h2>Stream protocol publishers")[2]

        wait_until(lambda: ">37<" in publishers().partition("</section>")[0], 90, "the publisher's count")
