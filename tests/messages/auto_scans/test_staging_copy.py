"""Two running Warrens, one of them on a copy of the other's database."""

import shutil
import subprocess

import pytest

from tests.support.servers.postgres import find_binaries
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
QUEUE = "orders.dlq"


def connect(server, token):
    session = server.api(token)
    return lambda path, **body: session.request("POST" if body else "GET", f"{server.url}/api/v1/{path}", json=body)


def get_status(call):
    return call("automatic-scans/queues").json()["items"][0]


def restore_dump(postgres, url):
    copy_url = postgres.create_database()
    dump = subprocess.check_output([find_binaries() / "pg_dump", url])
    subprocess.run([find_binaries() / "psql", "--quiet", copy_url], input=dump, check=True)
    return copy_url


def test_a_staging_copy_leaves_the_messages_to_production(
    any_broker, vhost, make_dashboard, database_url, tmp_path, request
):
    def start(folder, url):
        return make_dashboard(folder, environment={"WARREN_DATABASE_URL": url} if url else {})

    def publish(count):
        with any_broker.connect(vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
            for number in range(count):
                channel.basic_publish("", QUEUE, b"%d" % number)
                connection.sleep(0.1)

    publish(0)
    server = start(None, database_url)
    token = server.token()
    production = connect(server, token)
    broker_id = production("brokers", name="shop", **any_broker.warren_settings).json()["id"]
    rule = {"vhost": vhost, "mode": "collect", "allow_policy": True, "queues": [{"vhost": vhost, "queue": QUEUE}]}
    assert production("automatic-scans/rules", broker_id=broker_id, **rule).status_code == 201
    server.stop()
    copy = shutil.copytree(server.data_dir, tmp_path / "staging")
    copy_url = database_url and restore_dump(request.getfixturevalue("postgres"), database_url)

    # Staging gets the first chance to read.
    publish(50)
    staging_server = start(copy, copy_url)
    staging = connect(staging_server, token)
    wait_until(lambda: get_status(staging)["needs_confirmation"], 90, "staging stops", lambda: str(get_status(staging)))
    assert "was copied or moved" in get_status(staging)["reason"]
    server = start(server.data_dir, database_url)
    production = connect(server, token)
    publish(50)
    wait_until(lambda: sum(get_status(one)["collected"] for one in (production, staging)) == 100, 90, "all are stored")
    assert (get_status(production)["collected"], get_status(production)["reason"]) == (100, None)

    server.stop()
    assert staging("automatic-scans/rules", broker_id=broker_id, accept_other_readers=True, **rule).status_code == 201
    publish(1)
    wait_until(lambda: get_status(staging)["collected"] == 1, 90, "the confirmed copy collects")
    staging_server.stop()
