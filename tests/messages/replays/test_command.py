"""`manage.py replay` on real brokers."""

import json
from unittest.mock import Mock

import pika
import pytest
from django.core.management import CommandError, call_command, execute_from_command_line

import brokers.core.clock
from brokers.jobs.models import Job
from brokers.messages.jobs.replay.follow_up import run_due_checks
from dashboard.accounts.models import AuditEntry
from tests.support.messages.dead_letters import enqueue_replay, register_test_broker
from tests.support.messages.outcomes import Application, expire_numbers

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
COUNTS = {
    "sent": 0,
    "in_doubt": 0,
    "unroutable": 0,
    "held": 0,
    "left": 0,
    "came_back": 0,
    "to_inbox": 0,
    "sent_before": 0,
    "missing": 0,
    "outcome": "waiting",
}


@pytest.fixture
def run(capsys):
    """A function that runs the command and returns its exit status, counts and stderr."""

    def run(*arguments):
        status = 0
        try:
            call_command("replay", *map(str, arguments))
        except SystemExit as end:
            status = end.code
        output = capsys.readouterr()
        return status, json.loads(output.out), output.err

    return run


def test_sends_messages_to_their_origin(watched_broker, vhost, shop, worker, run):
    shop.dead_letter([b"a", b"b", b"c"])
    assert run("shop", vhost, "dead")[:2] == (0, COUNTS | {"sent": 3})
    assert shop.bodies("work") == [b"a", b"b", b"c"]
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.via, entry.outcome) == ("letters.replay", "command", "done")


@pytest.mark.slow
def test_keeps_the_routing_key_and_edits_headers(watched_broker, vhost, shop, worker, run):
    shop.dead_letter([b"a"], lambda _: pika.BasicProperties(headers={"x-retries": 5, "trace": "a"}))
    options = "--to-own-queue", "--keep-routing-key", "--reset-header=x-retries", "--remove-header=trace"
    assert run("shop", vhost, "dead", *options)[0] == 0
    [(method, properties, _)] = shop.take("work")
    assert (method.routing_key, properties.headers["x-retries"]) == ("order.created", 0)
    assert "trace" not in properties.headers


def test_sends_first_messages_to_another_broker(watched_broker, vhost, shop, worker, run, brokers_by_version):
    other = brokers_by_version("3.10") or shop.broker
    register_test_broker(other, "other")
    name = other.make_vhost()
    try:
        with other.connect(name) as connection:
            channel = connection.channel()
            channel.queue_declare("here", durable=True)
            shop.dead_letter([b"a", b"b", b"c"])
            asked = ("--to-broker", "other", "--to-vhost", name, "--to-queue", "here", "--first", 2, "--rate", 100)
            assert run("shop", vhost, "dead", *asked)[:2] == (0, COUNTS | {"sent": 2, "left": 1})
            assert channel.queue_declare("here", passive=True).method.message_count == 2
    finally:
        other.delete_vhost(name)


def test_exits_with_error_if_messages_are_undelivered(watched_broker, vhost, shop, worker, run):
    shop.dead_letter([b"a"])
    status, counts, said = run("shop", vhost, "dead", "--to-exchange", "orders", "--key", "nobody")
    assert (status, counts) == (1, COUNTS | {"unroutable": 1, "left": 1, "outcome": "incomplete"})
    assert "1 message not delivered: unroutable" in said


def test_a_dry_run_sends_nothing(watched_broker, vhost, shop, run):
    shop.dead_letter([b"a", b"b"])
    status, found, _ = run("shop", vhost, "dead", "--dry-run")
    way = {"exchange": "orders", "routing_key": "order.created", "queues": ["work"], "count": 2}
    assert (status, found["total"], found["go"], found["stay"]) == (0, 2, [way], [])
    status, found, said = run("shop", vhost, "dead", "--dry-run", "--to-exchange", "orders", "--key", "nobody")
    assert (status, found["go"]) == (1, [])
    assert "Dry run: read 2 messages. Nothing was sent." in said
    assert "2 would stay: No queue is bound to exchange orders with the routing key nobody." in said
    shop.wait("dead", 2)
    assert not Job.objects.exists()


def test_dry_run_warns_if_rejected_messages_would_be_lost(watched_broker, vhost, shop, run):
    channel = shop.channel
    channel.exchange_declare("dlx", "direct", durable=True)
    channel.queue_bind("dead", "dlx", "other")
    channel.queue_declare("retry", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
    shop.dead_letter([b"a"])

    def reject():
        channel.basic_publish("", "retry", b"b")
        channel.basic_reject(channel.basic_get("retry")[0].delivery_tag, requeue=False)

    asked = ("shop", vhost, "dead", "--dry-run", "--to-queue", "retry", "--no-keep-routing-key")
    status, found, said = run(*asked)
    why = (
        "retry dead-letters to exchange dlx, which has no binding for the routing key retry. "
        "Bind a queue to the exchange with this key first."
    )
    assert (status, found["go"][0]["queues"], found["lost_if_rejected"]) == (0, ["retry"], why)
    assert f"Messages that are rejected again will be lost: {why}" in said
    reject()
    channel.queue_bind("dead", "dlx", "retry")
    reject()
    # The first one was lost.
    shop.wait("dead", 2)
    status, found, said = run(*asked)
    assert (status, found["lost_if_rejected"], "rejected" in said) == (0, "", False)


def test_dry_run_warns_if_the_target_would_overflow(watched_broker, vhost, shop, run):
    shop.channel.queue_declare("small", durable=True, arguments={"x-max-length": 2})
    shop.dead_letter([b"a", b"b", b"c"])
    status, found, _ = run("shop", vhost, "dead", "--dry-run", "--to-queue", "small")
    assert status == 1
    assert found["full"][0].startswith("The replay would pause after 2 messages.")
    status, found, said = run("shop", vhost, "dead", "--dry-run", "--to-queue", "small", "--no-max-backlog")
    (detail,) = found["full"]
    assert detail.startswith("small holds at most 2 messages (max-length)")
    assert (status, detail in said) == (1, True)
    status, found, _ = run("shop", vhost, "dead", "--dry-run", "--to-queue", "small", "--first", "2")
    assert (status, found["full"]) == (0, [])


WRONG = [
    (("shap", "V", "dead"), "There is no broker named shap. Available brokers: shop."),
    (("shop", "nowhere", "dead"), "shop has no vhost nowhere."),
    (("shop", "V", "dad"), "shop has no queue dad in vhost V."),
    (("shop", "V", "dead", "--to-queue", "wirk"), "shop has no queue wirk in vhost V."),
    (("shop", "V", "dead", "--to-exchange", "ordars"), "shop has no exchange ordars in vhost V."),
    (("shop", "V", "dead", "--to-vhost", "nowhere"), "shop has no vhost nowhere."),
    (("shop", "V", "dead", "--to-broker", "shap"), "There is no broker named shap."),
    (
        ("shop", "V", "dead", "--to-broker", "shop", "--to-queue", "dead"),
        "must be different from the queue being replayed",
    ),
    (("shop", "V", "dead", "--key", "k"), "A routing key requires a target exchange"),
    (("shop", "V", "dead", "--first", "0"), "first: Must be at least 1."),
    (("shop", "V", "dead", "--rate", "nan"), "Enter a rate"),
    (("shop", "V", "dead", "--rate", "0"), "--rate must be a number greater than 0."),
    (("shop", "V", "d" * 256), "limited to 255 bytes"),
]


def test_invalid_arguments_are_refused_without_creating_a_job(watched_broker, vhost, shop):
    for arguments, detail in WRONG:
        with pytest.raises(CommandError) as refused:
            call_command("replay", *(vhost if one == "V" else one for one in arguments))
        assert detail.replace(" V.", f" {vhost}.") in str(refused.value)
    assert not Job.objects.exists()


def test_fails_if_another_replay_uses_the_queue(watched_broker, vhost, shop):
    enqueue_replay(watched_broker, vhost)
    with pytest.raises(CommandError, match="is using the same source and is queued"):
        call_command("replay", "shop", vhost, "dead")


def test_fails_if_no_worker_is_running(watched_broker, vhost, shop, clock, run):
    shop.dead_letter([b"a"])
    clock.skip_sleeps()
    status, counts, said = run("shop", vhost, "dead")
    assert (status, counts["sent"], "No worker is running jobs" in said) == (1, 0, True)
    assert Job.objects.get().state == "cancelled"
    assert AuditEntry.objects.get(action="letters.replay").detail == "The job was canceled."
    assert shop.count("dead") == 1


def test_an_interrupted_command_leaves_the_replay_running(watched_broker, vhost, shop, monkeypatch, capsys):
    def interrupt(_seconds):
        raise KeyboardInterrupt

    # Replace only the command's own reference: an interrupt in any other sleep would end the test run.
    monkeypatch.setattr("dashboard.integrations.cli.client.clock", Mock(wraps=brokers.core.clock, sleep=interrupt))
    with pytest.raises(SystemExit) as ended:
        execute_from_command_line(["warren", "replay", "shop", vhost, "dead"])
    assert ended.value.code == 130
    job = Job.objects.get()
    assert job.state == "queued"
    assert f"Replay {job.pk} is still running. To cancel it, use /replays/{job.pk}" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fails", "flags", "status", "outcome"),
    [
        (False, ["--wait", 60], 0, "succeeded"),
        (True, ["--wait", 60], 1, "failed_again"),
        (True, ["--pause-on-failures"], 1, "failed_again"),
    ],
)
def test_reports_the_outcome(watched_broker, vhost, shop, worker, run, monkeypatch, fails, flags, status, outcome):
    monkeypatch.setattr(
        worker, "start_waiting_jobs", lambda start=worker.start_waiting_jobs: (start(), run_due_checks())
    )
    expire_numbers(shop, 700)
    with Application(shop, lambda _: fails):
        result = run("shop", vhost, "dead", *flags)
    assert (result[0], result[1]["outcome"]) == (status, outcome)
