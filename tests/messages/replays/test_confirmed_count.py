"""A replay or deletion covers what its dry run showed: the count, a full target, restored messages."""

import json
import re

import pytest

from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.sources.queue_source import QueueSource
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.notes import Doubt
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import run_job_inline
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def admin():
    return make_user("root", Role.ADMINISTRATOR)


@pytest.fixture
def post(admin, watched_broker, vhost):
    api = make_api_client(admin)

    def call(**fields):
        answer = api.call(
            "POST", "/replays", {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"} | fields
        )
        return answer.status_code, json.loads(answer.content)

    return call


@pytest.mark.slow
def test_unpaced_replay_into_a_full_queue_requires_confirmation(any_broker, vhost, shop, post):
    shop.dead_letter([b"a", b"b", b"c"])
    shop.channel.queue_declare("small", durable=True, arguments={"x-max-length": 4})
    shop.channel.queue_bind("small", "orders", "#")
    fan_out = {"max_backlog": None, "to_original_exchange": True}
    clean = post(**fan_out, dry_run=True)[1]
    assert clean["full"] == []
    for _ in range(2):
        shop.channel.basic_publish("", "small", b"old")

    named = {"max_backlog": None, "to_queue": "small"}
    for fields in (fan_out, named, fan_out | {"confirmation": clean["confirmation"]}, named | {"expected_messages": 3}):
        status, problem = post(**fields)
        assert (status, "small holds at most 4" in problem.get("detail", "")) == (409, True), fields
    assert not Job.objects.exists()

    assert post(to_own_queue=True, expected_messages=1)[0] == 201
    assert run_job_inline(Job.objects.get()).counts["sent"] == 1
    shop.channel.basic_publish("", "small", b"old")
    warned = post(**fan_out, dry_run=True)[1]
    assert warned["full"]
    assert post(**fan_out, confirmation=warned["confirmation"])[0] == 201


@pytest.mark.gate
def test_messages_restored_from_a_backup_are_not_replayed_automatically(watched_broker, vhost, shop, admin, post):
    shop.dead_letter([b"restored", b"new"])
    first, _ = archiving.archive_messages(watched_broker, vhost, "dead", 2, "root").ids
    ArchivedMessage.objects.filter(pk=first).update(doubt=Doubt.RESTORED)
    page = Page.open(signed_in(admin), f"/brokers/{watched_broker.pk}/archive", vhost=vhost, name="dead")
    assert "1 restored message may have been sent already." in page.text
    assert post(inbox=True, dry_run=True)[1]["stay"] == [{"reason": Doubt.RESTORED.label, "count": 1}]

    post(inbox=True)
    job = run_job_inline(Job.objects.get(kind="replay"))
    assert (job.counts["in_doubt"], shop.bodies("work")) == (1, [b"new"])

    api, settle = make_api_client(admin), f"/replays/{job.pk}/settle"
    assert json.loads(api.call("POST", settle, {"again": False, "dry_run": True}).content)["preview"]["messages"] == 1
    assert api.status(settle, "POST", {"again": False, "expected_messages": 0}) == 409
    assert api.status(settle, "POST", {"again": True, "dry_run": True}) == 422
    assert api.status(settle, "POST", {"again": True}) == 201
    run_job_inline(Job.objects.latest("pk"))
    assert shop.bodies("work") == [b"restored"]


@pytest.mark.slow
def test_no_more_messages_are_deleted_than_were_confirmed(watched_broker, vhost, shop, admin, monkeypatch):
    def publish(prefix, count):
        for number in range(count):
            shop.channel.basic_publish("", "dead", f"{prefix} {number}".encode())

    publish("bad old", 100)
    form = {"vhost": vhost, "name": "dead", "text": "bad"}
    page = Page(signed_in(admin).post(f"/brokers/{watched_broker.pk}/dead-letters/delete", form))
    publish("bad new", 3000)
    page.press(re.search(r"Delete 100 \w+", page.text)[0], typed="dead")
    forget, calls = QueueSource.remove_messages, []

    def forget_then_lose_connection(source, messages):
        forget(source, messages)
        if messages and not calls:
            calls.append(len(messages))
            source.reader.connection.close()

    monkeypatch.setattr(QueueSource, "remove_messages", forget_then_lose_connection)
    # On a busy machine, the first batch could otherwise have all 100.
    monkeypatch.setattr(QueueSource, "prefetch_count", 10)
    job = run_job_inline(Job.objects.get())

    assert 0 < calls[0] < 100
    assert (job.state, job.counts["deleted"]) == ("done", 100)
    shop.wait("dead", 3000 + job.counts["in_doubt"])
    assert sum(body.startswith(b"bad new") for body in shop.bodies("dead")) == 3000
