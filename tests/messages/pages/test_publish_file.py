"""Tests for publishing a file from a page. Pika reads what arrived on the broker."""

import json
import subprocess
import sys
from urllib.parse import urlencode, urlsplit

import pika
import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.db import OperationalError

from brokers.jobs import running_job
from brokers.jobs.models import Job, UploadPart
from brokers.jobs.worker import run_job_now
from brokers.messages.files.outcome import FileOutcome
from dashboard.accounts.models import AuditEntry, Role
from tests.brokers.messages.dumps import DUMPS, MESSAGES
from tests.integrations.gateway.test_rabbitmqadmin import script
from tests.messages.pages.test_publish_page import administrator, empty
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user

pytestmark = pytest.mark.gate

__all__ = ["empty", "script"]


class Dialog:
    def __init__(self, broker, vhost):
        self.client = administrator()
        self.url = f"/brokers/{broker.pk}/publish/file?{urlencode({'vhost': vhost})}"

    def post(self, data, **fields):
        upload = SimpleUploadedFile("dump", data)
        return self.client.post(self.url, {"to": "queue", "queue": "work", "file": upload, **fields})

    def start(self, data, **fields):
        return self.post(data, token=self.post(data, **fields).context["token"], **fields).url

    def publish(self, data, **fields):
        url = self.start(data, **fields)
        run_last_job()
        return self.client.get(url)


def run_last_job():
    run_job_now(Job.objects.latest("pk").pk)


@pytest.fixture
def dialog(here, vhost):
    return Dialog(here, vhost)


def take_messages(shop):
    return [(properties, body) for _, properties, body in shop.take("work")]


def test_recorded_dumps_restore_the_original_messages(dialog, empty):
    for name in ("rabtap.json", "rabtap.zip", "dump-queue.zip"):
        assert "Published and routed 3 messages." in dialog.publish((DUMPS / name).read_bytes()).text
        assert take_messages(empty) == MESSAGES, name


@pytest.mark.slow
def test_rabbitmqadmin_json_restores_the_original_messages(dialog, empty, script, any_broker, vhost):
    originals = [*MESSAGES, (pika.BasicProperties(headers={"binary": b"\xff" * 70, "table": {}}), b"x")]
    for properties, body in originals:
        empty.channel.basic_publish("", "dead", body, properties)
    url = urlsplit(any_broker.management)
    command = [sys.executable, script, "-H", url.hostname, "-P", str(url.port), "-V", vhost]
    command += ["-u", any_broker.username, "-p", any_broker.password, "get", "queue=dead", "count=9", "-f"]
    for options in (["raw_json"], ["pretty_json"], ["raw_json", "encoding=base64"]):
        dialog.publish(subprocess.check_output([*command, *options]))
        assert take_messages(empty) == originals
    for table in ("table", "long", "tsv", "kvp"):
        assert "This is a table" in dialog.post(subprocess.check_output([*command, table])).text


def test_api_dump_keeps_the_death_history_and_is_refused_if_truncated(dialog, shop, vhost):
    def dump(**options):
        options |= {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
        return json.dumps(shop.broker.api("POST", f"queues/{vhost}/dead/get", options)).encode()

    assert "It was truncated." in dialog.post(dump(truncate=5)).text
    dialog.publish(dump())
    [(properties, _)] = take_messages(shop)
    assert "x-death" not in properties.headers
    assert [death["queue"] for death in properties.headers["x-warren-deaths"]] == ["work"]


def test_preview_predicts_the_outcome_and_publishes_nothing(dialog, empty):
    data = b'{"routing_key": "order.a"}\n{"routing_key": "<i>"}\n{"headers": {"CC": ["order.b"]}}'
    response = dialog.post(data, to="exchange", exchange="orders")
    assert response.context["preview"].queues == {"work": 2}
    assert "Line 2, routing key &#x27;&lt;i&gt;" in response.text
    assert empty.count("work") == 0
    page = dialog.publish(data, to="exchange", exchange="orders").text
    assert "Published and routed 2 of 3 messages." in page
    assert "Line 2: The message was not routed" in page
    assert empty.count("work") == 2
    assert AuditEntry.objects.get(action="letters.publish").detail == "2 routed, 1 unroutable."


def test_confirmation_is_valid_once_for_one_file_and_target(dialog, empty):
    for data, queue in ((b"{}{}", "work"), (b"{}", "dead")):
        response = dialog.post(data, queue=queue, token=dialog.post(b"{}").context["token"])
        assert "has changed since the preview" in response.text
    token = dialog.post(b"{}").context["token"]
    dialog.post(b"{}", token=token)
    assert "already used" in dialog.post(b"{}", token=token).text
    run_job_now(Job.objects.get().pk)
    assert (empty.count("work"), empty.count("dead")) == (1, 0)


def test_invalid_file_or_target_publishes_nothing(dialog, empty):
    for data, fields, error in (
        (b'{}\n{"properties": {"expiration": "x"}}', {}, "Line 2: The expiration must be"),
        (b"[]", {}, "The file contains no messages."),
        (b"", {}, "The file is empty."),
        (b"{}", {"queue": ""}, "Enter a queue name."),
        (b"{}", {"to": "exchange", "exchange": "missing"}, "There is no exchange"),
    ):
        response = dialog.post(data, **fields)
        assert response.status_code == 422
        assert error in response.text
    assert empty.count("work") == 0


def test_outcome_counts_rejected_and_unsent_messages(dialog, empty):
    empty.channel.queue_declare("full", durable=True, arguments={"x-max-length": 2, "x-overflow": "reject-publish"})
    response = dialog.publish(b"{}\n" * 5, queue="full")
    assert response.context["facts"] == [("Queue", "full"), ("Routed", "2"), ("Rejected", "3")]
    assert empty.count("full") == 2
    empty.channel.exchange_declare("inner", internal=True)
    response = dialog.publish(b"{}\n" * 15, to="exchange", exchange="inner")
    assert response.context["facts"] == [
        ("Exchange", "inner"),
        ("Routing key", "Each message’s own key"),
        ("Rejected", "10"),
        ("Not sent", "5"),
    ]
    assert "Line 11: This message and all later ones were not sent." in response.text


def test_publishing_requires_the_replay_permission_in_the_vhost(dialog, empty, here, vhost):
    token = dialog.post(b"{}").context["token"]
    for scope, status in ((vhost, 403), ("other", 404)):
        dialog.client = client_of(make_user(scope, (Role.OPERATOR, here, scope)))
        assert dialog.post(b"{}", token=token).status_code == status
    assert empty.count("work") == 0


NUMBERED = "\n".join(json.dumps({"body": str(number)}) for number in range(1, 2001)).encode()


def after_line_100(monkeypatch, action):
    record = FileOutcome.record

    def record_and_act(self, location, *result):
        record(self, location, *result)
        if location == "Line 100":
            action()

    monkeypatch.setattr(FileOutcome, "record", record_and_act)
    monkeypatch.setattr(running_job, "SYNC_S", 0)


def test_stopped_job_names_the_first_unsent_line(dialog, empty, monkeypatch, django_capture_on_commit_callbacks):
    url = dialog.start(NUMBERED)
    assert url.partition("?")[0] in dialog.client.get(dialog.url).text
    after_line_100(monkeypatch, lambda: dialog.client.post(url))
    with django_capture_on_commit_callbacks(execute=True):
        run_last_job()
    arrived = empty.count("work")
    assert 100 <= arrived < 2000
    assert AuditEntry.objects.get(action="letters.stop_publish").outcome == "done"
    assert f"Line {arrived + 1:,}: This message and all later" in dialog.client.get(url).text
    page = dialog.client.get(url)
    assert "Publishing was stopped." in page.text
    assert ("Queue", "work") in page.context["facts"]
    assert not UploadPart.objects.exists()


def test_resumed_job_sends_nothing_twice_and_lists_the_unconfirmed_lines(dialog, empty, monkeypatch):
    def lose_database():
        monkeypatch.undo()
        raise OperationalError

    url = dialog.start(NUMBERED)
    after_line_100(monkeypatch, lose_database)
    with pytest.raises(OperationalError):
        run_last_job()
    job = Job.objects.get()
    first = job.counts.get("routed", 0) + 1
    unconfirmed = range(first, first + job.progress["in_flight"])
    Job.objects.update(claimed_until_ms=0)
    run_last_job()
    arrived = [int(body) for _, body in take_messages(empty)]
    assert len(arrived) == len(set(arrived))
    assert {*arrived, *unconfirmed} == set(range(1, 2001))
    assert f"Line {first} to Line {unconfirmed[-1]:,}: Warren was interrupted" in dialog.client.get(url).text
