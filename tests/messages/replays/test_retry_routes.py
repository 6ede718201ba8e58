"""A replay uses a route through which the consumer can retry, or holds the messages, or keeps their originals."""

import re
from html import unescape
from importlib import import_module
from types import SimpleNamespace

import pytest
from django.apps import apps
from django.core.management import call_command
from django.db import connection as database

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.jobs.models import Job
from brokers.messages.ledger import ledger
from brokers.messages.sending.routing.choices import RETRIES, save_choice
from brokers.messages.sending.routing.consumers import fetch_consumers
from brokers.messages.store.undo_copies import summarize_undo_copies
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from dashboard.accounts.models import AuditEntry
from dashboard.cluster.queries.own_objects import fetch_own_objects
from tests.messages.auto_scans.site import poll_now
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.messages.replays.test_default_safety import BODIES, add_subscriber, run_retrying_consumer
from tests.messages.replays.test_undo import open_job, run_job
from tests.support.messages.consumers import create_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

ANSWER = f"retries.{b'work'.hex()}"


def run_replay(api, broker, vhost, **options):
    response = api.call("POST", "/replays", {"broker_id": broker.pk, "vhost": vhost, "queue": "dead", **options})
    assert response.status_code == 201, response.text
    return run_job()


def wait_until_handled(results):
    wait_until(lambda: results.total() >= len(BODIES), 20, "every message has a result", lambda: str(results))
    assert results == {"handled": len(BODIES)}


def get_first_note(job):
    return next(ledger.iter_logged_messages(job.pk)).entry.note


def poll_until_a_consumer_is_observed(broker, vhost):
    def is_observed():
        poll_now(broker.pk)
        return Observation.objects.filter(vhost=vhost, operation=UsageOperation.CONSUME, name="work").exists()

    wait_until(is_observed, 30, "a poll sees the consumer")


def add_twin(shop):
    """Unlike a `#` subscriber, this one doesn't match a private key."""
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "order.*")


def test_original_route_is_used_even_without_the_key(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    with run_retrying_consumer(shop, write="^orders$") as results:
        run_replay(api, watched_broker, vhost, keep_routing_key=False)
        wait_until_handled(results)


def test_private_key_lets_the_consumer_retry(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    add_twin(shop)
    with run_retrying_consumer(shop, write="^orders$") as results:
        job = run_replay(api, watched_broker, vhost, keep_routing_key=False)
        wait_until_handled(results)
    assert shop.count("audit") == 0
    assert summarize_undo_copies(job.pk).unanswered == 0
    audited = AuditEntry.objects.get(pk=job.audit_id).intent["declared_bindings"]
    assert audited == ["orders → work, key warren.replay.work"]
    poll_now(watched_broker.pk)
    own = [(one.kind, one.name) for one in fetch_own_objects(watched_broker).objects if one.vhost == vhost]
    assert own == [("binding", "warren.replay.work")]


def test_message_that_fails_under_a_private_key_gets_its_own_key_back(watched_broker, vhost, shop, api):
    shop.dead_letter([b"a"])
    add_twin(shop)
    run_replay(api, watched_broker, vhost, keep_routing_key=False)
    method, _, _ = shop.channel.basic_get("work")
    assert (method.exchange, method.routing_key) == ("orders", "warren.replay.work")
    shop.channel.basic_reject(method.delivery_tag, requeue=False)
    shop.wait("dead", 1)
    run_replay(api, watched_broker, vhost)
    assert [method.routing_key for method, _, _ in shop.take("work")] == ["order.created"]
    assert shop.count("audit") == 0


@pytest.mark.parametrize("obstacle", ["catch-all subscriber", "topic permission"])
def test_private_key_is_not_used_if_it_would_leak_or_be_refused(watched_broker, vhost, shop, api, obstacle):
    shop.dead_letter(BODIES)
    (add_subscriber if obstacle == "catch-all subscriber" else add_twin)(shop)
    with run_retrying_consumer(shop, write="^orders$") as results:
        if obstacle == "topic permission":
            [consumer] = shop.broker.api("GET", f"consumers/{vhost}")
            topics = {"exchange": "orders", "write": r"^order\.", "read": ".*"}
            shop.broker.api("PUT", f"topic-permissions/{vhost}/{consumer['channel_details']['user']}", topics)
        job = run_replay(api, watched_broker, vhost, keep_routing_key=False)
    assert "may not write to amq.default" in get_first_note(job)
    shop.wait("dead", len(BODIES))
    assert (results, shop.count("audit")) == ({}, 0)


def test_consumer_that_cannot_retry_anywhere_gets_the_messages(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with run_retrying_consumer(shop, write="^$"):
        job = run_replay(api, watched_broker, vhost)
    assert (job.counts["sent"], summarize_undo_copies(job.pk).unanswered) == (len(BODIES), 0)


def test_named_exchange_is_checked_too(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    shop.channel.exchange_declare("side", "fanout")
    shop.channel.queue_bind("work", "side")
    with run_retrying_consumer(shop, write="^orders$"):
        job = run_replay(api, watched_broker, vhost, to_exchange="side")
    assert "may not write to side" in get_first_note(job)
    shop.wait("dead", len(BODIES))


def test_script_can_answer_that_the_consumer_doesnt_retry(watched_broker, vhost, shop, api, capsys):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with run_retrying_consumer(shop, write="^orders$"):
        held = run_replay(api, watched_broker, vhost)
        assert "also send copies to audit" in get_first_note(held)
        shown = api.get(f"/replays/{held.pk}")
        assert shown["retry_questions"] == ["work"]
        assert "--doesnt-retry" in shown["outcome_summary"]
        with pytest.raises(SystemExit):
            call_command("replay", watched_broker.name, vhost, "dead", "--dry-run")
        assert "`--doesnt-retry work`" in capsys.readouterr().err
        call_command("replay", watched_broker.name, vhost, "dead", "--dry-run", "--doesnt-retry", "work")
        assert run_replay(api, watched_broker, vhost, doesnt_retry=["work"], first=5).counts["sent"] == 5
        assert run_replay(api, watched_broker, vhost).counts["sent"] == len(BODIES) - 5
    assert AuditEntry.objects.filter(action="letters.answer_retries").count() == 1


def test_dialog_offers_the_permission_that_a_retry_needs(watched_broker, vhost, shop, admin):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with run_retrying_consumer(shop, write="^orders$") as results:
        dialog = open_replay_dialog(admin, watched_broker, vhost)
        assert "may not write to warren.replay.work" in dialog.text
        dialog.submit(do="start")
        assert not Job.objects.exists()
        assert "audit will get 20 duplicates" in dialog.submit(do="origin").text
        assert dialog.submit(**{ANSWER: "no"}).button == "Replay 20 messages"

        form = Dialog(admin, unescape(re.search(r'href="([^"]*/access/edit[^"]*)"', dialog.html)[1])).fields
        permissions = {name: form[name] for name in ("configure", "write", "read")}
        shop.broker.api("PUT", f"permissions/{vhost}/{form['user']}", permissions)
        dialog = open_replay_dialog(admin, watched_broker, vhost)
        assert "may not write" not in dialog.submit(do="check").text
        dialog.submit(do="start")
        run_job()
        wait_until_handled(results)


def test_unknown_permissions_keep_the_originals_until_an_answer(any_broker, vhost, shop, api, admin):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with create_user(any_broker, vhost, tags="monitoring") as user, run_retrying_consumer(shop, write=".*") as results:
        broker = register_test_broker(user)
        dialog = open_replay_dialog(admin, broker, vhost)
        assert "the originals don’t expire until you answer" in dialog.text
        assert "20 messages will be skipped" in dialog.submit(**{ANSWER: "yes"}).text
        job = run_replay(api, broker, vhost)
        wait_until_handled(results)
    copies = summarize_undo_copies(job.pk)
    assert (copies.unanswered, copies.expires_ms) == (len(BODIES), None)
    assert api.get(f"/replays/{job.pk}")["counts"]["safety_copies"] == 0
    assert api.status(f"/replays/{job.pk}/doesnt-retry", "POST", {"queue": "audit"}) == 409

    page = open_job(admin, job).press("It doesn’t retry, or may write there")
    assert "may retry through" not in page.text
    copies = summarize_undo_copies(job.pk)
    assert (copies.count, copies.unanswered) == (len(BODIES), 0)


def test_answer_during_a_job_releases_its_copies_when_it_is_canceled(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    job = run_replay(api, watched_broker, vhost, canary=5)
    assert summarize_undo_copies(job.pk).unanswered == 5
    # The running job would write copies after the answer has released the earlier ones.
    save_choice(watched_broker.pk, vhost, "work", RETRIES, "no")
    api.call("POST", f"/replays/{job.pk}/cancel")
    copies = summarize_undo_copies(job.pk)
    assert (copies.count, copies.unanswered) == (5, 0)


def test_upgrade_asks_about_a_job_that_was_sent_despite_refused_retries(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    job = run_replay(api, watched_broker, vhost)
    Job.objects.filter(pk=job.pk).update(progress=job.progress | {"risks": ["retries_refused"]})
    migration = import_module("brokers.messages.migrations.0041_retry_questions")
    migration.ask_about_refused_retries(apps, SimpleNamespace(connection=database))
    shown = api.get(f"/replays/{job.pk}")
    assert shown["retry_questions"] == ["work"]
    assert "may publish retries" in shown["outcome_summary"]


def test_stopped_consumer_is_checked_by_the_user_that_polls_saw(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with create_user(shop.broker, vhost, write="^orders$") as user:
        with user.connect(vhost) as connection:
            connection.channel().basic_consume("work", lambda *_: None)
            poll_until_a_consumer_is_observed(watched_broker, vhost)
        wait_until(lambda: not fetch_consumers(watched_broker, vhost, "work"), 30, "the statistics show no consumer")
        assert "may not write to warren.replay.work" in get_first_note(run_replay(api, watched_broker, vhost))
    assert shop.count("work") == 0


def test_warrens_own_read_says_nothing_about_the_consumer(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with connect(get_amqp_address(watched_broker, vhost), "Warren: peek") as connection:
        connection.channel().consume(b"work", tag=b"warren-00000001")
        poll_until_a_consumer_is_observed(watched_broker, vhost)
        job = run_replay(api, watched_broker, vhost)
    assert summarize_undo_copies(job.pk).unanswered == len(BODIES)


def test_put_back_is_held_like_a_replay(watched_broker, vhost, shop, api):
    add_subscriber(shop)
    shop.channel.basic_publish("orders", "order.created", b"a")
    api.call("POST", f"/brokers/{watched_broker.pk}/queues/{vhost}/work/messages/take", {"count": 1})
    path = f"/brokers/{watched_broker.pk}/inbox/put-back"
    body = {"vhost": vhost, "queue": "work", "ids": None}
    with run_retrying_consumer(shop, write="^orders$"):
        assert "may not write to warren.replay.work" in api.call("POST", path, body).text
        assert api.status(f"/replays/{Job.objects.latest('pk').pk}/doesnt-retry", "POST", {"queue": "work"}) == 200
        assert api.status(path, "POST", body) == 200
