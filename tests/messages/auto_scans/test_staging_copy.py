"""Two running Warrens, one of them on a copy of the other's database."""

from __future__ import annotations

import shutil

import pytest

from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
QUEUE = "orders.dlq"


def connect(server, token):
    session = server.api(token)
    return lambda path, **body: session.request("POST" if body else "GET", f"{server.url}/api/v1/{path}", json=body)


def get_status(call):
    return call("automatic-scans/queues").json()["items"][0]


def test_a_staging_copy_leaves_the_messages_to_production(any_broker, vhost, make_dashboard, tmp_path):
    def publish(count):
        with any_broker.connect(vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
            for number in range(count):
                channel.basic_publish("", QUEUE, b"%d" % number)
                connection.sleep(0.25)

    publish(0)
    server = make_dashboard()
    token = server.token()
    production = connect(server, token)
    broker_id = production("brokers", name="shop", **any_broker.warren_settings).json()["id"]
    rule = {"vhost": vhost, "mode": "collect", "allow_policy": True, "queues": [{"vhost": vhost, "queue": QUEUE}]}
    assert production("automatic-scans/rules", broker_id=broker_id, **rule).status_code == 201
    server.stop()
    copy = shutil.copytree(server.data_dir, tmp_path / "staging")
    production = connect(make_dashboard(server.data_dir), token)
    publish(50)
    wait_until(lambda: get_status(production)["collected"] == 50, 90, "production is collecting")

    staging = connect(make_dashboard(copy), token)
    publish(100)
    wait_until(lambda: sum(get_status(one)["collected"] for one in (production, staging)) == 150, 90, "all are stored")
    assert (get_status(production)["collected"], get_status(production)["reason"]) == (150, None)
    wait_until(lambda: get_status(staging)["needs_confirmation"], 60, "staging has stopped")
