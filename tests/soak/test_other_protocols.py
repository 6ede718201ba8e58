"""Checks that healthy AMQP 1.0, MQTT and stream clients cause no false states, lag or warnings."""

import math
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from brokers.findings.current import get_current_findings
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.traffic.lag_run import read_definitions, run_poll_now
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.detectors import detect_problems

if TYPE_CHECKING:
    from tests.soak.protocol_clients import Clients

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True)]

SECONDS = choose_size(45, full=100)
POLL_S = 5.0
FALSE_LAG_S = choose_size(2 * POLL_S, full=POLL_S)
# Not in requirements-dev.txt, because Proton needs a C compiler.
LIBRARIES = ("python-qpid-proton==0.40.0", "paho-mqtt==2.2.0")


@pytest.fixture
def clients(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Clients]:
    target = tmp_path / "libraries"
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", target, *LIBRARIES], check=True
    )
    monkeypatch.syspath_prepend(target)
    from tests.soak.protocol_clients import Clients

    mqtt = f"127.0.0.1:{free_port()}"
    config = f"mqtt.listeners.tcp.1 = {mqtt}"
    with run_own_broker("4.3", tmp_path / "node", config=config, plugins=["rabbitmq_mqtt"]) as broker:
        running = Clients(broker, broker.make_vhost("protocols"), mqtt)
        try:
            running.start()
            yield running
        finally:
            running.stop()


def test_healthy_clients_cause_no_false_problems(clients: Clients) -> None:
    broker = clients.broker
    here = register_test_broker(broker, "protocols")
    samples: dict[tuple[str, str], list[tuple[float, float, tuple[float, ...]]]] = defaultdict(list)
    warned: dict[tuple[str, str], set[str]] = defaultdict(set)
    ends, polls = time.monotonic() + SECONDS, 0
    while time.monotonic() < ends:
        began = time.monotonic()
        if polls % 6 == 0:
            read_definitions(here.pk)
        run_poll_now(here.pk)
        polls += 1
        shown = get_latest_snapshot(here.pk)
        assert shown is not None, "No snapshot was stored."
        states, lags, sources = (
            get_metric_column(shown, Kind.QUEUE, name) for name in ("consumer_state", "time_lag", "lag_source")
        )
        rows = {one.name: row for row, one in enumerate(shown.table(Kind.QUEUE).objects) if one.vhost == clients.vhost}
        detect_problems(here)
        findings = get_current_findings(here.pk).by_queue
        for one in clients.queues:
            key = (one.name, one.phase)
            if one.name in rows:
                row, ages = rows[one.name], one.list_recent_ages()
                if sources[row] == LagSource.AT_LEAST:
                    # A lower bound, shown as "> 4 s", is correct for any greater age.
                    ages += (min(float(lags[row]), max(ages)),)
                samples[key].append((float(states[row]), float(lags[row]), ages))
            warned[key] |= {str(finding.code) for finding in findings.get((clients.vhost, one.name), ())}
        time.sleep(max(0.0, POLL_S - (time.monotonic() - began)))
    print(f"RabbitMQ {broker.version}, {polls} polls in {SECONDS} s")
    print(f"{'queue':<31} {'phase':<8} {'polls':>5}  {'lag, s':<12} {'off by':>7}  states; warnings")
    false = 0
    for key, told in samples.items():
        names = {"unknown" if math.isnan(state) else ConsumerState(int(state)).name.lower() for state, _, _ in told}
        known = [(lag, min(abs(lag - age) for age in ages)) for _, lag, ages in told if not math.isnan(lag)]
        off = max((one for _, one in known), default=0.0)
        lag = f"{min(known)[0]:.0f} to {max(known)[0]:.0f}" if known else "unknown"
        wrong = bool(names - {"unknown", "idle", "ok"} or warned[key] or off > FALSE_LAG_S)
        false += wrong
        words = f"{', '.join(sorted(names))}; {', '.join(sorted(warned[key])) or 'none'}"
        print(
            f"{key[0]:<31} {key[1]:<8} {len(told):>5}  {lag:<12} {off:>7.1f}  {words}{'  <-- FALSE' if wrong else ''}"
        )
        if wrong:
            print(
                "    lag and true age, poll by poll: " + ", ".join(f"{lag:.0f}/{ages[0]:.0f}" for _, lag, ages in told)
            )
    assert {name for name, _ in samples} == {one.name for one in clients.queues}
    assert all(one.taken for one in clients.queues if one.use != "idle")
    assert false == 0
