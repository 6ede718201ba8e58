"""Tests that an unmodified rabbitmqadmin prints the same output through Warren as directly."""

import json
import shutil
import subprocess
import sys
from urllib.parse import urlsplit

import pytest
import requests

from tests.support.installs.downloads import skip_unavailable
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def script(any_broker, tmp_path_factory):
    """The path of the broker's rabbitmqadmin script, or of Debian's for RabbitMQ 4.3, which serves none."""
    found = requests.get(f"{any_broker.management}/cli/rabbitmqadmin", timeout=scale_timeout(10))
    if found.status_code == 404:
        installed = shutil.which("rabbitmqadmin")
        return installed or skip_unavailable("This broker serves no rabbitmqadmin, and none is installed.")
    assert found.status_code == 200
    path = tmp_path_factory.mktemp("cli") / "rabbitmqadmin"
    path.write_bytes(found.content)
    return path


@pytest.fixture
def admin(script, any_broker, shop_dashboard, vhost):
    """A function that runs rabbitmqadmin through Warren, or directly, and returns its output."""
    token = shop_dashboard.token()

    def run(*words, direct=False):
        place = urlsplit(any_broker.management if direct else shop_dashboard.url)
        user, password = (any_broker.username, any_broker.password) if direct else ("admin", token)
        prefix = [] if direct else ["--path-prefix", "/rabbitmq/shop"]
        done = subprocess.run(
            [
                *(sys.executable, script, "-H", place.hostname, "-P", str(place.port), "-u", user, "-p", password),
                *(*prefix, "-V", vhost, *words),
            ],
            capture_output=True,
            text=True,
            timeout=scale_timeout(60),
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_list_output_matches_the_broker(admin, any_broker, vhost):
    admin("declare", "queue", "name=orders", "durable=true")
    admin("declare", "exchange", "name=shop", "type=topic")
    admin("declare", "binding", "source=shop", "destination=orders", "routing_key=order.*")
    admin("declare", "policy", "name=short", "pattern=^orders$", 'definition={"max-length": 100}', "apply-to=queues")
    for what, columns in {
        "queues": ("name", "durable", "arguments"),
        "exchanges": ("name", "type"),
        "bindings": ("source", "destination", "routing_key"),
        "policies": ("name", "pattern", "definition"),
        "nodes": ("name", "type"),
    }.items():
        assert admin("list", what, *columns) == admin("list", what, *columns, direct=True)
    # Other tests add and delete vhosts and users concurrently.
    assert vhost in admin("list", "vhosts", "name")
    assert any_broker.username in admin("list", "users", "name")
    admin("delete", "policy", "name=short")
    admin("delete", "exchange", "name=shop")
    assert "order.*" not in admin("list", "bindings", "routing_key", direct=True)


def test_rabbitmqadmin_can_publish_peek_and_purge(admin):
    admin("declare", "queue", "name=orders", "durable=true")
    assert "Message published" in admin("publish", "routing_key=orders", "payload=first")
    asked = ("get", "queue=orders", "ackmode=ack_requeue_true", "count=5")
    peeked = json.loads(admin("-f", "raw_json", *asked))
    assert [(one["payload"], one["payload_encoding"], one["routing_key"]) for one in peeked] == [
        ("first", "string", "orders")
    ]
    assert peeked[0].keys() == json.loads(admin("-f", "raw_json", *asked, direct=True))[0].keys()
    admin("purge", "queue", "name=orders")
    assert json.loads(admin("-f", "raw_json", *asked, direct=True)) == []
    admin("delete", "queue", "name=orders")
    assert "orders" not in admin("list", "queues", "name", direct=True)


def test_rabbitmqadmin_can_export_and_import_definitions(admin, tmp_path):
    admin("declare", "queue", "name=orders", "durable=true")
    ours, theirs = tmp_path / "ours.json", tmp_path / "theirs.json"
    admin("export", str(ours))
    admin("export", str(theirs), direct=True)
    assert json.loads(ours.read_text()) == json.loads(theirs.read_text())
    admin("delete", "queue", "name=orders")
    admin("import", str(ours))
    assert "orders" in admin("list", "queues", "name", direct=True)


def test_requests_require_a_valid_token(shop_dashboard):
    address = f"{shop_dashboard.url}/rabbitmq/shop/api/overview"
    for auth in (None, ("admin", "wrong"), ("somebody", shop_dashboard.token())):
        answer = requests.get(address, auth=auth, timeout=scale_timeout(20))
        assert (answer.status_code, answer.json()["error"]) == (401, "not_authorized")
    answer = requests.get(f"{shop_dashboard.url}/rabbitmq/none/api/overview", auth=("admin", shop_dashboard.token()))
    assert answer.status_code == 404
