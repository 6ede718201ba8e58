"""A remote replay while Warren's PostgreSQL server is killed."""

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
import requests

from dashboard.core.config.data_folder import BASE_DIR
from tests.messages.replays.conftest import shop
from tests.support.servers.postgres import make_cluster
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import start_dashboard

__all__ = ["shop"]


@pytest.mark.slow
def test_replay_command_outlasts_a_database_outage(any_broker, vhost, shop, tmp_path, settings):
    bodies = [b"%d" % number for number in range(20)]
    shop.dead_letter(bodies)
    with ExitStack() as stack:
        postgres = make_cluster(durable=True)
        stack.callback(postgres.remove)
        variables = {"WARREN_DATABASE_URL": postgres.create_database()}
        server = start_dashboard(
            tmp_path / "data", brokers=(f"{any_broker.management_url}#shop",), environment=variables
        )
        stack.callback(server.stop)
        token = server.token()
        # With the jobs process stopped, the command is certain to be waiting during the outage.
        jobs = server.children()["jobs"]
        jobs.suspend()
        replay = subprocess.Popen(
            [sys.executable, BASE_DIR / "manage.py", "replay", "shop", vhost, "dead"],
            env={**os.environ, "WARREN_URL": server.url, "WARREN_TOKEN": token},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        stack.callback(replay.kill)
        try:
            assert "Started replay" in replay.stderr.readline()
            postgres.kill()
            api = server.api(token).get(f"{server.url}/api/v1/brokers")
            page = requests.get(
                f"{server.url}/queues", cookies={settings.SESSION_COOKIE_NAME: "x" * 32}, timeout=scale_timeout(30)
            )
            time.sleep(3)
            postgres.start()
        finally:
            jobs.resume()
        output, errors = replay.communicate(timeout=scale_timeout(120))
    for response in (api, page):
        assert (response.status_code, response.headers["Retry-After"]) == (503, "5")
        assert "database is unavailable" in response.text
    assert "database is unavailable" in errors
    assert (replay.returncode, json.loads(output)["sent"], shop.bodies("work")) == (0, 20, bodies), errors
