"""`warren demo` has the same metrics and events with Docker as with the local server that it falls back to."""

import os
import re
import shlex
from contextlib import suppress

import pytest
import requests
from django.utils.html import strip_tags

from dashboard.demo.local_rabbitmq import load_broker
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import sign_in
from tests.tour.conftest import run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.fixture
def start(make_dashboard, tmp_path):
    """Return a function that starts the demo with a script as its `docker`, and waits for metrics and events."""

    def start_demo(script):
        (tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "docker").chmod(0o755)
        environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "WARREN_ADMIN_PASSWORD": "tour-Pass-8812x"}
        server = make_dashboard(data_dir=tmp_path / "data", command="demo", environment=environment, wait=False)
        wait_until(lambda: "shop is running" in server.log, 360, "the shop", lambda: server.log)
        server.wait_for()
        session = sign_in(server)
        session.headers["Connection"] = "close"

        def is_complete():
            cluster, usage = (
                session.get(f"{server.url}/brokers/1/{path}").text for path in ("cluster", "access/usage")
            )
            # Only Prometheus reports this rate.
            return re.search(r"Without confirms\s+\d", strip_tags(cluster)) and usage.count("Collecting") == 4

        wait_until(is_complete, 240, "Prometheus metrics and all usage sources", lambda: server.log)
        return server, load_broker(tmp_path / "data/rabbitmq")

    return start_demo


def call(broker, method, path):
    with suppress(requests.ConnectionError):
        return requests.request(method, f"{broker.management}/api/{path}", auth=(broker.username, broker.password)).ok
    return False


def test_container_keeps_its_data_and_is_replaced_if_removed(start, docker):
    script = f'exec {shlex.join(docker)} "$@"'
    server, broker = start(script)
    try:
        assert broker.version == "docker", server.log
        assert call(broker, "PUT", "vhosts/visitor")
        assert server.stop() == 0
        wait_until(lambda: not call(broker, "GET", "overview"), 30, "the container stops")
        server, again = start(script)
        assert again == broker
        assert call(broker, "GET", "vhosts/visitor")
        run(*docker, "rm", "--force", "--volumes", broker.node)
        wait_until(
            lambda: "shop reconnected" in server.log.partition(" exited.")[2], 240, "traffic", lambda: server.log
        )
        assert call(broker, "GET", "queues/shop/payments.capture")
    finally:
        server.stop()
        run(*docker, "rm", "--force", "--volumes", broker.node)


def test_refused_pull_is_shown_and_falls_back_to_the_local_server(start, tmp_path):
    server, _ = start('[ "$1" = pull ] && echo "Pulling fs layer" && echo toomanyrequests >&2; [ "$1" = info ]')
    wait_until(lambda: "Notification to" in server.log, 240, "a notification", lambda: server.log)
    server.stop()
    for text in ("Pulling fs layer", "toomanyrequests", "Trying a local rabbitmq-server", f"{server.url}/brokers/1/"):
        assert text in server.log
    assert server.password not in server.log
    assert "Server startup complete" in (tmp_path / "data/rabbitmq/log/rabbit.log").read_text()
