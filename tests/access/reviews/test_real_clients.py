"""Real pika, Celery and cron-style clients keep working under every suggestion, and lose each other's queues."""

import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import pika
import pytest

from brokers.access.reviews import decisions, lifecycle
from brokers.access.reviews.lifecycle import NewReview
from brokers.access.reviews.models import Decision
from brokers.access.suggestions.vhost_objects import read_vhost_objects
from brokers.access.usage.evidence import read_refused_operations, read_user_activity
from brokers.access.usage.settings import disable_listener, enable_listener
from brokers.core.clock import now_ms
from brokers.detection.detectors.narrowing import find_access_problems
from brokers.registry.models import Broker
from tests.access.edits.conftest import apply
from tests.access.usage.conftest import add_user, connect_as, listen_in_background
from tests.access.usage.test_listener import wait_for_listener
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.traffic.lag_run import run_poll_now
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.detectors import build_context

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(900)]
OWN_QUEUES = {"billing": "invoices", "export": "exports", "mailer": "mail", "celery": "thumbnails"}
CONFIG = "log.exchange = true\nlog.exchange.level = warning\ncollect_statistics_interval = 500"


@pytest.fixture
def rabbit(request, tmp_path):
    """RabbitMQ 3.13. With WARREN_TEST_EVENT_BROKER=1, the configured broker, which needs the plugin and CONFIG."""
    if os.environ.get("WARREN_TEST_EVENT_BROKER"):
        yield request.getfixturevalue("any_broker")
        return
    with run_own_broker("3.13", tmp_path / "node", config=CONFIG, plugins=["rabbitmq_event_exchange"]) as broker:
        yield broker


class Applications:
    """Four applications in one vhost, each with its own user, and a cron job that only publishes."""

    def __init__(self, rabbit, vhost, folder):
        self.rabbit, self.vhost, self.log = rabbit, vhost, folder / "celery.log"
        self.users = {name: add_user(rabbit, vhost, name) for name in (*OWN_QUEUES, "checkout")}
        self.runs = 0

    def connect(self, name):
        return connect_as(self.rabbit, self.vhost, self.users[name], name)

    @contextmanager
    def running(self):
        """Start everything, pass a message through each application, and keep the long-lived ones connected."""
        self.runs += 1
        with ExitStack() as stack:
            environment = stack.enter_context(self._celery_worker())
            billing = stack.enter_context(self.connect("billing")).channel()
            billing.confirm_delivery()
            billing.exchange_declare("orders", "topic", durable=True)
            billing.exchange_declare("invoices.dlx", "fanout", durable=True)
            billing.queue_declare("invoices", durable=True, arguments={"x-dead-letter-exchange": "invoices.dlx"})
            billing.queue_bind("invoices", "orders", "paid")
            billing.basic_consume(billing.queue_declare("", exclusive=True).method.queue, print)
            mailer = stack.enter_context(self.connect("mailer")).channel()
            mailer.queue_declare("mail", durable=True)
            billing.basic_publish("", "mail", b"invoice")
            assert next(mailer.consume("mail", auto_ack=True, inactivity_timeout=scale_timeout(30)))[2] == b"invoice"
            self.run_cron_jobs()
            assert next(billing.consume("invoices", auto_ack=True, inactivity_timeout=scale_timeout(30)))[2] == b"order"
            command = [sys.executable, "-m", "tests.access.reviews.celery_app"]
            client = subprocess.run(
                command, env=environment, capture_output=True, text=True, timeout=scale_timeout(200), check=False
            )
            assert client.returncode == 0, client.stderr + self.log.read_text()
            yield
        assert "ACCESS_REFUSED" not in self.log.read_text()

    def run_cron_jobs(self):
        """These leave no event that names their objects: they redeclare, publish and poll within milliseconds."""
        with self.connect("checkout") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.exchange_declare("orders", "topic", durable=True)
            channel.queue_declare("exports", durable=True)
            channel.basic_publish("orders", "paid", b"order")
            channel.basic_publish("", "exports", b"row")
        with self.connect("export") as connection:
            channel = connection.channel()
            channel.queue_declare("exports", durable=True)
            assert channel.basic_get("exports", auto_ack=True)[2] == b"row"

    @contextmanager
    def _celery_worker(self):
        url = f"amqp://{self.users['celery']}:secret@127.0.0.1:{urlsplit(self.rabbit.amqp).port}/{self.vhost}"
        environment = {"BROKER_URL": url, "PATH": os.defpath}
        command = [sys.executable, "-m", "celery", "-A", "tests.access.reviews.celery_app", "worker", "--pool=solo"]
        command += ["--loglevel=info", f"--hostname=celery@pod-{'x' * self.runs}"]
        with self.log.open("w") as log, subprocess.Popen(command, env=environment, stdout=log, stderr=log) as worker:
            try:
                wait_until(lambda: " ready." in self.log.read_text(), 200, "the Celery worker", self.log.read_text)
                yield environment
            finally:
                worker.terminate()

    def allowed_queues(self, name, operation):
        allowed = set()
        with self.connect(name) as connection:
            for queue in OWN_QUEUES.values():
                try:
                    operation(connection.channel(), queue)
                except pika.exceptions.ChannelClosedByBroker as error:
                    if error.reply_code == 403:
                        continue
                allowed.add(queue)
        return allowed


def test_clients_keep_working_with_the_suggested_permissions(rabbit, tmp_path, monkeypatch):
    monkeypatch.setattr("brokers.access.usage.session.FLUSH_MS", 100)
    monkeypatch.setattr("brokers.access.usage.sampler.EVERY_MS", 1000)
    vhost, broker = rabbit.make_vhost(), register_test_broker(rabbit)
    Broker.objects.filter(pk=broker.pk).update(prometheus_urls=rabbit.prometheus, budget_percent=100)
    broker.refresh_from_db()
    rabbit.api("PUT", f"queues/{vhost}/exports", {"durable": True})
    wait_until(lambda: run_poll_now(broker.pk) and broker.snapshots.exists(), 60, "the first poll")
    apps = Applications(rabbit, vhost, tmp_path)
    enable_listener(broker)
    with listen_in_background():
        wait_for_listener(broker)
        with apps.running():
            wait_until(lambda: read_vhost_objects(broker, vhost, now_ms())[vhost].fetched, 60, "the queue's counters")
            wait_until(
                lambda: len(read_user_activity(broker, apps.users["celery"], vhost, 0).uses) > 10, 60, "Celery's usage"
            )

        def are_cron_jobs_sampled():
            apps.run_cron_jobs()
            usages = [read_user_activity(broker, apps.users[name], vhost, 0) for name in ("export", "checkout")]
            return all(usage.uses for usage in usages)

        wait_until(are_cron_jobs_sampled, 60, "the cron jobs' usage")
        review = lifecycle.start_review(broker, NewReview("Review", vhost, "", None, 30), "ana")
        seen = decisions.hash_entries(review.entries.filter(decision=""))
        decisions.record_remaining_decisions(
            review, "ana", "Accepted.", use_suggestions=True, seen=seen, include_tentative=True
        )
        entries = {name: review.entries.get(user=user) for name, user in apps.users.items()}
        print(*(f"{name}: {entry.snapshot.suggestion}" for name, entry in entries.items()), sep="\n")  # noqa: T201
        assert {entry.decision for entry in entries.values()} == {Decision.NARROW}
        plan, _ = apply(decisions.create_plan_from_decisions(review, "ana"))
        assert [warning for warning in plan.preview.get("warnings", []) if warning["code"] == "in_use"] == []

        # A new broker would have to accept the first declarations too, such as one with a dead-letter exchange.
        rabbit.api("DELETE", f"queues/{vhost}/invoices")
        with apps.running():
            assert read_refused_operations(broker) == []

        for name in entries:
            readable = apps.allowed_queues(name, lambda channel, queue: channel.basic_consume(queue, print))
            assert readable == {OWN_QUEUES.get(name)} - {None}, name

        wait_until(
            lambda: len({one.user for one in read_refused_operations(broker)}) == len(entries), 60, "the refusals"
        )
        problems = [
            one
            for one in find_access_problems(build_context(broker, now_ms())).findings
            if one.code.endswith("refused_after_change")
        ]
        assert {one.name for one in problems} == set(apps.users.values())
        disable_listener(broker)
    rabbit.delete_vhost(vhost)
    for user in apps.users.values():
        rabbit.api("DELETE", f"users/{user}")
