"""Live taps, even a frozen one, cause no problem, alert, timeline event or usage evidence in a running Warren."""

import json
import re
import signal
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from itertools import count

import pytest
import requests

from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME, TAP_CONSUMER_TAG, TAP_PREFIX
from dashboard.core.config.data_folder import DATABASE
from tests.messages.tap.support import set_tracing
from tests.support.messages.outcomes import repeating
from tests.support.rabbitmq.own_broker import run_own_broker, run_production_broker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import sign_in

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

VHOST = "shop"
QUEUES = ("dead", "events", "work")
# Discards that no queue accounts for are reported after 90 seconds, at the detector's next run.
REPORT_DELAY_S = 125
# Recommendations about the test's own broker, such as its old version.
SETUP_ADVICE = ("advice.", "permissions.")


@pytest.fixture(params=["3.10", "production"])
def node(request, tmp_path):
    """Discards are counted per node, so the test can't share one."""
    if request.param == "production":
        running = run_production_broker(tmp_path / "node")
    else:
        running = run_own_broker(request.param, tmp_path / "node", plugins=["rabbitmq_event_exchange"])
    with running as broker:
        broker.add_vhost(VHOST)
        set_tracing(broker, VHOST)
        # Warren would report the permissions of this unused user of the production profile.
        broker.delete_user("warren-messages")
        yield broker


@contextmanager
def run_application(node):
    """Publish up to 200 messages per second and consume every queue. One message in 500 is dead-lettered."""
    numbers = count()

    def handle(channel, method, _, body):
        if method.consumer_tag == "work" and int(body) % 500 == 0:
            channel.basic_reject(method.delivery_tag, requeue=False)
        else:
            channel.basic_ack(method.delivery_tag)

    def publish():
        for _ in range(20):
            # The padding fills the socket buffers of a frozen tap.
            channel.basic_publish("orders", "", str(next(numbers)).ljust(16_000))
        connection.sleep(0.1)

    with node.connect(VHOST, "shop") as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=200)
        for queue, exchange, arguments in (
            ("dead", "dlx", {}),
            ("work", "orders", {"x-dead-letter-exchange": "dlx"}),
            ("events", "orders", {"x-queue-type": "stream", "x-max-age": "1h"}),
        ):
            channel.exchange_declare(exchange, "fanout", durable=True)
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.queue_bind(queue, exchange)
            channel.basic_consume(queue, handle, consumer_tag=queue)
        with repeating(publish, 0):
            yield


@contextmanager
def run_tap(server, *target):
    command = [sys.executable, "manage.py", "messages", "tail", "shop", VHOST, *target, "--duration", "10m"]
    with subprocess.Popen(command, env=server.environment, cwd=server.root, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGCONT)
            process.terminate()


def query(server, sql):
    with closing(sqlite3.connect(server.data_dir / DATABASE, timeout=scale_timeout(30))) as database, database:
        return set(database.execute(sql))


def wait_for_definitions(server):
    sql = f"SELECT 1 FROM collect_pollstate WHERE definitions_ms > {time.time() * 1000 + 2000}"
    wait_until(lambda: query(server, sql), 150, "the definitions are read", lambda: server.log)


def count_taps(node):
    return sum(one["consumer_tag"] == TAP_CONSUMER_TAG for one in node.api("GET", "consumers"))


def count_dropped_copies(node):
    metrics = requests.get(f"{node.prometheus.removesuffix('/metrics')}/metrics", timeout=scale_timeout(30)).text
    return sum(map(int, re.findall(r'dead_lettered_maxlen_total\{.*"disabled".*\} (\d+)', metrics)))


def test_taps_leave_only_audit_entries(node, make_dashboard):
    def get(path):
        return api.get(f"{server.url}/api/v1/{path}", timeout=scale_timeout(60)).json()["items"]

    def has_only_the_applications_consumers():
        consumers = {one["name"]: one["figures"]["consumers"] for one in get(f"brokers/1/queues?vhost={VHOST}")}
        return consumers == dict.fromkeys(QUEUES, 1)

    # With this limit, a frozen tap overflows within seconds.
    policy = {"pattern": r"^warren\.tap", "priority": 9, "apply-to": "queues", "definition": {"max-length": 50}}
    node.api("PUT", f"policies/{VHOST}/short", policy)
    with run_application(node), ExitStack() as stack:
        config = json.dumps([{"name": "shop", **node.warren_settings}])
        server = make_dashboard(environment={"WARREN_BROKER_CONFIG": config})
        stack.callback(server.stop)
        api = server.api(server.token())
        # A tap on a stream counts as a consumer until the next listing.
        rule = {"name": "Consumers", "measure": "consumers", "vhost": VHOST, "sum": True, "above": 4, "for": "0s"}
        api.post(f"{server.url}/api/v1/alerts/rules", json=rule, timeout=scale_timeout(60)).raise_for_status()
        wait_until(has_only_the_applications_consumers, 120, "the queues are polled")
        if node.release < (4,):
            api.put(
                f"{server.url}/api/v1/brokers/1/usage", json={"listening": True}, timeout=scale_timeout(60)
            ).raise_for_status()
            listening = "SELECT 1 FROM usage_coveredperiod WHERE source = 'events'"
            wait_until(lambda: query(server, listening), 90, "the listener is running")
        timeline = get("timeline")

        with ExitStack() as taps:
            running = {queue: taps.enter_context(run_tap(server, queue)) for queue in QUEUES}
            wait_until(lambda: count_taps(node) == 3, 90, "the taps are consuming")
            wait_for_definitions(server)
            wait_until(has_only_the_applications_consumers, 30, "the stream's tap isn't counted")
            # Some detectors run only every few minutes.
            query(server, "UPDATE problems_detectorrecord SET due_ms = 0")
            page = sign_in(server).get(
                f"{server.url}/brokers/1/exchange?vhost={VHOST}&name=amq.rabbitmq.trace", timeout=scale_timeout(60)
            )
            assert page.ok
            assert TAP_PREFIX not in page.text

            running["work"].send_signal(signal.SIGSTOP)
            wait_until(lambda: count_taps(node) == 2, 60, "RabbitMQ disconnects the frozen tap")
            assert count_dropped_copies(node) > 0
            assert [tap.poll() for tap in running.values()] == [None] * 3
        server.manage("messages", "tail", "shop", VHOST, "orders", "--exchange", "--duration", "1s")
        time.sleep(REPORT_DELAY_S)

        assert has_only_the_applications_consumers()
        assert get("timeline") == timeline
        assert len(query(server, "SELECT id FROM accounts_auditentry WHERE action = 'letters.tap'")) == 4
        assert not query(server, "SELECT detector, error FROM problems_detectorrecord WHERE failed")
        problems = query(server, "SELECT severity, code, name, detail FROM problems_occurrence")
        usage = query(server, "SELECT operation, name, pattern, client FROM usage_observation")
        assert [one for one in problems if one[0] != "notice" or not one[1].startswith(SETUP_ADVICE)] == []
        for rows in (problems, usage, query(server, "SELECT name, detail FROM registry_brokerobject")):
            assert not re.search(rf"warren\\*\.tap\\*\.|{TAP_CONNECTION_NAME}", repr(rows))
        assert not [row for row in usage if row[0] == "bind_from" and row[1] == "amq.rabbitmq.trace"]
