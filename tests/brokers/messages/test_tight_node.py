"""Tests for what users get when a node has little free memory, or has a memory alarm."""

import json
from urllib.parse import quote

import pytest

from brokers.jobs import services as jobs
from brokers.messages.jobs.replay import arrivals
from brokers.messages.ledger.doubt_log import TargetSearchResult
from brokers.messages.ledger.spec import ArchiveSpec, MessageSelection, Target
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.consuming import memory_budget
from brokers.messages.reading.consuming.memory_budget import ARCHIVE_ADVICE
from brokers.messages.reading.consuming.prefetch import PrefetchPlanner
from brokers.messages.reading.peek import queue_read
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.queues.facts import fetch_queue_record
from brokers.messages.reading.read_decision import plan_peek
from brokers.rabbitmq.management.structs import Node
from dashboard.accounts.models import Role
from tests.brokers.messages.test_messages_command import run  # noqa: F401 - a fixture
from tests.brokers.messages.test_replay_failures import running, wait_for_job
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.messages.pages.conftest import register_queue
from tests.messages.pages.test_queue_page import build_queue_url
from tests.support.builders import make_user
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import enqueue_replay, register_test_broker, replay
from tests.support.messages.scans import scan_queue
from tests.support.rabbitmq.broker_memory import NodeMemory, consume_positions, fill_queue
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]
COUNT = 3000
TO_WORK = Target("queue", queue="work")


@pytest.fixture
def headroom(any_broker, monkeypatch):
    """The shared broker's headroom as Warren sees it, in a list so that a test can change it."""
    name, free = any_broker.api("GET", "overview")["node"], [20 << 20]
    monkeypatch.setattr(memory_budget, "fetch_nodes", lambda _: [Node(name=name, mem_used=1, mem_limit=free[0])])
    return free


@pytest.fixture
def row(any_broker, vhost, headroom):
    fill_queue(any_broker, vhost, "dead", "classic", [512] * COUNT)
    fill_queue(any_broker, vhost, "work", "classic", [10])
    added = register_test_broker(any_broker, "shop")
    register_queue(added, vhost, "dead")
    return added


def test_partial_scan_offers_the_archive_and_asks_first(row, vhost):
    scan = scan_queue(row, vhost)
    page = Page.open(signed_in(make_user("a", Role.ADMINISTRATOR)), build_queue_url(row, vhost))
    assert f"only the first {scan.count} of 3,000 messages" in page.text
    assert "could cause a memory alarm" in page.text
    assert "Move 3,000 messages to the archive?" in page.follow("Move to archive…").text
    assert not ArchivedMessage.objects.exists()
    job = replay(row, vhost, kind=ArchiveSpec)
    assert (job.state, ArchivedMessage.objects.count()) == ("done", COUNT)


def test_export_stops_at_the_budget_unless_it_may_archive(row, vhost, run):  # noqa: F811
    status, lines, said = run("export", "shop", vhost, "dead", "--take")
    assert f"after reading {len(lines.splitlines())} of 3,000 messages" in said
    assert (status, "--archive" in said, ArchivedMessage.objects.count()) == (1, True, 0)
    status, lines, _ = run("export", "shop", vhost, "dead", "--archive")
    assert (status, [int(json.loads(line)["body"]) for line in lines.splitlines()]) == (0, list(range(COUNT)))


def test_api_and_gateway_report_the_limit(any_broker, row, vhost):
    user, place = make_user("a", Role.ADMINISTRATOR), quote(vhost, safe="")
    found = signed_in(user).get(f"/api/v1/brokers/{row.pk}/queues/{place}/dead/messages?count=1000").json()
    assert f"after reading {len(found['messages'])} of 3,000" in found["fewer"]
    gateway = GatewayClient(user, row)

    def get(count, ackmode):
        body = {"count": count, "ackmode": ackmode, "encoding": "auto"}
        return gateway.call("POST", f"queues/{place}/dead/get", json.dumps(body))

    peeked = get(COUNT, "ack_requeue_true")
    assert f"after reading {len(peeked.json())} of 3,000" in peeked.headers["Warren-Warning"]
    for count in (COUNT, COUNT + 0.5, -1):
        assert "Nothing was read" in get(count, "ack_requeue_false").json()["reason"]
    assert len(get(50, "ack_requeue_false").json()) == 50
    assert consume_positions(any_broker, vhost, "dead", COUNT - 50) == list(range(50, COUNT))


def test_filtered_replay_sends_what_it_reached_and_requeues_the_rest(any_broker, row, vhost):
    job = replay(row, vhost, target=TO_WORK, select=MessageSelection(text="7 "))
    assert (job.state, ARCHIVE_ADVICE in job.detail, job.counts["in_doubt"]) == ("failed", True, 0), job.detail
    sent = consume_positions(any_broker, vhost, "work", job.counts["sent"] + 1)[1:]
    assert sent == list(range(7, 10 * max(50, len(sent)), 10))
    assert consume_positions(any_broker, vhost, "dead", COUNT - len(sent)) == sorted(set(range(COUNT)) - set(sent))


def test_last_message_that_a_peek_reached_can_be_replayed(row, vhost):
    last = peek_queue(row, vhost, "dead", COUNT).messages[-1]
    job = replay(row, vhost, target=TO_WORK, select=MessageSelection(digests=(last.digest,)))
    assert (job.state, job.counts["sent"]) == ("done", 1), job.detail


@pytest.mark.faults
def test_alarm_releases_a_waiting_replay_and_the_queue_can_still_be_drained(own_broker):
    broker = own_broker.start()
    vhost, row, memory = broker.make_vhost(), register_test_broker(broker), NodeMemory(broker, own_broker.folder)
    fill_queue(broker, vhost, "dead", "classic", [512] * COUNT)
    fill_queue(broker, vhost, "work", "classic", [10])
    fill_queue(broker, vhost, "other", "classic", [20_000] * 300)
    # A replay that has skipped many messages ends. One that has only prefetched them waits for the alarm to clear.
    job = enqueue_replay(row, vhost, target=TO_WORK, rate=0.5, select=MessageSelection(text="97 "))
    plain = enqueue_replay(row, vhost, "other", target=TO_WORK, rate=1)
    with running(job) as done, running(plain):
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 6)
        wait_until(lambda: (fetch_queue_record(row, vhost, "other").messages_unacknowledged or 0) > 200, 40, "prefetch")
        memory.set_limit(1 << 20)
        wait_for_job(plain, lambda found: "low on memory" in found.progress.get("waits_for", ""), 30)
        # If the alarm blocks a batch, the replay waits 60 seconds for its confirms before it requeues.
        wait_for_job(plain, lambda found: "is low on memory" in found.progress.get("waits_for", ""), 90)
        wait_until(lambda: fetch_queue_record(row, vhost, "other").messages_unacknowledged == 0, 30, "the requeue")
        jobs.cancel_job(plain.pk)
    assert (done[0].state, "has a memory alarm" in done[0].detail) == ("failed", True), done[0].detail
    assert memory.count_alarms() == 1
    wait_until(lambda: memory.fetch_node()["mem_alarm"], 30, "the node reports the alarm")

    left, report = COUNT - done[0].counts["sent"], peek_queue(row, vhost, "dead", COUNT)
    assert (report.facts.ready, 0 < report.count < 400, "has a memory alarm" in report.fewer) == (left, True, True)
    archived = replay(row, vhost, kind=ArchiveSpec)
    assert (archived.state, archived.counts["to_inbox"] + archived.counts["held"]) == ("done", left)
    assert archived.counts["held"] <= done[0].counts["in_doubt"]


def test_quorum_queue_keeps_its_order_unless_warren_warns(any_broker, vhost, headroom):
    row = register_test_broker(any_broker)
    for queue, free, is_kept in [("kept", 15 << 20, True), ("changed", 5 << 20, False)]:
        fill_queue(any_broker, vhost, queue, "quorum", [512] * COUNT)
        wait_until(lambda name=queue: fetch_queue_record(row, vhost, name).messages == COUNT, 30, "statistics")
        headroom[0] = 1 << 30
        assert peek_queue(row, vhost, queue, COUNT).count == COUNT
        headroom[0] = free
        assert plan_peek(row, vhost, queue, 10)[1].changes.order is is_kept
        assert peek_queue(row, vhost, queue, 10).plan.changes.order is is_kept
        positions = consume_positions(any_broker, vhost, queue, COUNT)
        assert (positions if is_kept else sorted(positions)) == list(range(COUNT))


def test_waiting_job_without_a_filter_releases_its_prefetch_during_an_alarm(any_broker, vhost, monkeypatch):
    nodes = [Node(name=any_broker.api("GET", "overview")["node"], mem_used=1, mem_limit=1 << 30)]
    monkeypatch.setattr(memory_budget, "fetch_nodes", lambda _: nodes)
    fill_queue(any_broker, vhost, "dead", "classic", [500_000] * 30)
    fill_queue(any_broker, vhost, "work", "classic", [10])
    job = enqueue_replay(register_test_broker(any_broker), vhost, target=TO_WORK, rate=0.1)
    with any_broker.connect(vhost) as connection, running(job) as done:
        channel = connection.channel()

        def ready(queue="dead"):
            return channel.queue_declare(queue, passive=True).method.message_count

        try:
            wait_until(lambda: ready() <= 20, 30, "the job has prefetched messages")
            nodes[0] = Node(name=nodes[0].name, mem_used=2, mem_limit=1, mem_alarm=True)
            wait_until(lambda: ready() > 20, 30, "the messages are requeued")
            wait_until(lambda: ready("work") >= 3, 60, "the job continues")
        finally:
            jobs.cancel_job(job.pk)
    assert done[0].state != "failed", done[0].detail


def test_partial_target_search_is_not_reported_as_not_found(row, vhost):
    assert arrivals._find_reason_to_skip_search(row, vhost, ("dead",)) is TargetSearchResult.TOO_LONG
    assert arrivals._search_queue("dead", [], row, vhost) == ([], TargetSearchResult.TOO_LONG)


@pytest.mark.faults
def test_two_channels_per_connection_are_enough_for_a_peek_and_a_drain(any_broker, tmp_path, monkeypatch):
    monkeypatch.setattr(queue_read, "WINDOW", 10)
    monkeypatch.setattr(PrefetchPlanner, "should_replace", lambda *_: True)
    with run_own_broker(any_broker.version, tmp_path / "node", config="channel_max = 2") as broker:
        vhost, row = broker.make_vhost(), register_test_broker(broker)
        fill_queue(broker, vhost, "dead", "classic", [10] * 500)
        assert peek_queue(row, vhost, "dead", 500).count == 500
        job = replay(row, vhost, kind=ArchiveSpec)
    assert job.state == "done", job.detail
    assert [int(read_body(message)) for message in ArchivedMessage.objects.order_by("pk")] == list(range(500))
