"""The probes of a process that is running a long replay."""

import time
from contextlib import ExitStack

import pytest

from dashboard.common.process_checks import probe_results
from tests.install.separate_processes import start
from tests.messages.replays.conftest import shop
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import start_dashboard

__all__ = ["shop"]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_probes_pass_during_a_long_replay(any_broker, vhost, shop, tmp_path):
    def list_problems():
        names = ("worker", "jobs", "beat")
        return {
            probe_results.read_problem(server.data_dir, name, kind)
            for name in names
            for kind in probe_results.MAX_AGE_S
        } - {""}

    # At one message per second, the replay takes longer than a main loop may stall.
    bodies = [b"%d" % number for number in range(50)]
    shop.dead_letter(bodies)
    with ExitStack() as stack:
        server = start_dashboard(tmp_path / "data", brokers=(f"{any_broker.management_url}#shop",))
        stack.callback(server.stop)
        remote = {"WARREN_URL": server.url, "WARREN_TOKEN": server.token()}
        wait_until(lambda: not list_problems(), 120, "all probes pass", lambda: server.log)
        began = time.monotonic()
        with start(remote, tmp_path / "log", "replay", "shop", vhost, "dead", "--rate", "1") as replay:
            while replay.poll() is None:
                assert not list_problems()
                time.sleep(0.5)
    assert shop.bodies("work") == bodies, (tmp_path / "log").read_text()
    assert time.monotonic() - began > 45
    assert "Not ready" not in server.log
