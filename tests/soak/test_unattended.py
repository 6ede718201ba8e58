"""Runs `warren up` unattended through queue churn, a frozen worker, a broker restart and planted incidents.

Memory, threads and open files must level off, and each incident must notify once. See the README.
"""

import json
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest

from dashboard.core.config.data_folder import BASE_DIR
from tests.alerts.receivers import http_receiver, status
from tests.soak.size import choose_size
from tests.soak.unattended.application import VHOST, Application
from tests.soak.unattended.incidents import CHANNEL, Incidents
from tests.soak.unattended.journal import Journal
from tests.soak.unattended.judge import judge_run
from tests.soak.unattended.observer import Observer
from tests.support.rabbitmq.brokers import ProductionBroker, as_production_broker
from tests.support.rabbitmq.node import read_node
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.rabbitmq.production_profile import build_node_options
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import DashboardServer

SECONDS = 60 * float(os.environ.get("WARREN_TEST_UNATTENDED_MINUTES") or choose_size(15, full=120))
FOLDER = BASE_DIR / "var" / "unattended"
# A two-hour run has one round of queue incidents in each quarter, so that the quarters are comparable.
ROUND_INTERVAL_S = 1800
START_S = 600

pytestmark = [pytest.mark.slow, pytest.mark.faults, pytest.mark.timeout(SECONDS + 5400)]


def test_resources_level_off_and_each_incident_notifies_once(
    make_dashboard: Callable[..., DashboardServer], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    # The application reconnects every second while the broker is down.
    caplog.set_level("CRITICAL", "pika")
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    journal = Journal(FOLDER)
    with ExitStack() as stack:
        node, broker = stack.enter_context(_run_broker(tmp_path / "rabbitmq"))
        webhook_url = stack.enter_context(_receive("notifications", journal))
        environment = {
            "WARREN_BROKER_CONFIG": json.dumps([{"name": "production", **broker.warren_settings}]),
            "WARREN_HEARTBEAT_URL": stack.enter_context(_receive("heartbeats", journal)),
            "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32",
        }
        server = make_dashboard(environment=environment, wait=False)
        stack.callback(server.stop)
        server.wait_for(seconds=START_S)
        journal.restart_clock()
        journal.write("events", event="started", url=server.url, data=str(server.data_dir))
        api = server.api(server.token(seconds=START_S))

        def post(path: str, body: dict[str, Any]) -> None:
            response = api.post(f"{server.url}/api/v1{path}", json=body, timeout=scale_timeout(120))
            assert response.ok, response.text

        post("/alerts/channels", {"name": CHANNEL, "kind": "webhook", "settings": {"url": webhook_url}})
        application = Application(broker, journal)
        application.add_queue("orders")
        stack.callback(application.close)
        with _run_in_background(server, application, journal):
            _plant_incidents(Incidents(server, node, broker, application, journal, post), journal)
    verdicts = list(judge_run(journal))
    print(*verdicts, sep="\n")
    assert [verdict.text for verdict in verdicts if not verdict.passed] == []


def _plant_incidents(incidents: Incidents, journal: Journal) -> None:
    # The worker is replaced first, so that its replacement has the rest of the run to level off.
    with journal.record_errors():
        incidents.freeze_worker()
    with journal.record_errors():
        incidents.restart_broker()
    first_round_s = journal.elapsed_s
    for number in range(max(1, int(SECONDS // ROUND_INTERVAL_S))):
        time.sleep(max(0, first_round_s + number * ROUND_INTERVAL_S - journal.elapsed_s))
        with journal.record_errors():
            incidents.break_queues(number + 1)
    time.sleep(max(0, SECONDS - journal.elapsed_s))


@contextmanager
def _run_broker(folder: Path) -> Iterator[tuple[OwnBroker, ProductionBroker]]:
    node = OwnBroker(folder, START_S, version=VERSIONS[-1], **build_node_options(prometheus=True, config={}))
    node.start()
    try:
        broker = as_production_broker(read_node(folder))
        broker.set_up()
        broker.add_vhost(VHOST)
        yield node, broker
    finally:
        node.kill()


@contextmanager
def _receive(kind: str, journal: Journal) -> Iterator[str]:
    """Run an HTTP receiver that writes each request to the journal, and return its URL."""
    with http_receiver() as receiver:

        def answer(handler: BaseHTTPRequestHandler) -> None:
            request = receiver.requests.pop(0)
            journal.write(kind, **(request.json if request.body else {}))
            status(204)(handler)

        receiver.answer = answer
        yield receiver.url


@contextmanager
def _run_in_background(server: DashboardServer, application: Application, journal: Journal) -> Iterator[None]:
    stopped = threading.Event()
    observer = Observer(server, journal, stopped)

    def repeat(step: Callable[[], None], pause_s: float) -> None:
        while not stopped.wait(pause_s):
            with journal.record_errors():
                step()

    pauses_s = {
        application.step: 0.8,
        observer.open_page: 15,
        observer.watch_live_page: 5,
        observer.sample_processes: 10,
        observer.save_log: 10,
    }
    threads = [threading.Thread(target=repeat, args=arguments, daemon=True) for arguments in pauses_s.items()]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
        observer.save_log()
