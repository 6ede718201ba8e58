"""A replay's outcome agrees with what the consumer's handler did."""

from datetime import UTC

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.index.store import find_latest_scan
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger.spec import ArchiveSpec, MessageSelection, Target
from brokers.messages.sending.watch import crash_loss, failures
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.messages.queries.recent_replays import list_unsuccessful_replays
from dashboard.messages.queries.replays.params import Show
from dashboard.messages.queries.replays.replay_list import build_replay_list
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker, replay, run_job_inline
from tests.support.messages.outcomes import Application, check_result, expire_numbers, wait_for_headline

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]
SOURCE = Target("own_queue")
TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


def scan(row, vhost):
    assert run_job_inline(start_scan(row, vhost, "dead", 1000, "ada")).state == "done"
    return find_latest_scan(row.pk, vhost, "dead")


def test_failures_after_the_job_has_ended_reach_the_headline_and_the_group(shop, watched_broker, vhost):
    expire_numbers(shop, 35)
    scan(watched_broker, vhost)
    job = replay(watched_broker, vhost, target=SOURCE)
    assert (job.state, check_result(job).headline) == ("done", "35 sent, still waiting in the queue")
    with Application(shop, lambda _: True) as application:
        assert wait_for_headline(job, "35 of 35 failed again").outcome == "failed_again"
    assert (application.rejected, job.counts["came_back"], job.follow_up_ms) == (35, 35, None)
    run_job_inline(Job.objects.get(state="queued"))
    assert [(one.count, one.came_back) for one in find_latest_scan(watched_broker.pk, vhost, "dead").groups.all()] == [
        (35, 35)
    ]


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_processed_messages_succeed_and_watching_ends(broker, vhost, kind, clock, monkeypatch):
    shop = Shop(broker, vhost, kind)
    expire_numbers(shop, 200)
    with Application(shop, work_s=0.02) as application:
        job = replay(register_test_broker(broker), vhost, target=SOURCE)
        wait_for_headline(job, "200 sent, none failed again")
        assert application.processed == dict.fromkeys(range(200), 1)
        # The node's uptime doesn't advance with the test's clock.
        restarted_ms = crash_loss.fetch_last_restart_ms(job.broker)
        monkeypatch.setattr(crash_loss, "fetch_last_restart_ms", lambda _: restarted_ms)
        clock.advance(300)
        assert check_result(job).headline.startswith("200 sent, none failed again in 5")
    assert job.follow_up_ms is None
    shop.close()


def test_unrelated_failures_and_later_replays_are_not_counted(shop, watched_broker, vhost):
    shop.channel.queue_declare("other", durable=True, arguments=TO_DEAD)
    expire_numbers(shop, 20)
    good, mixed = (replay(watched_broker, vhost, target=SOURCE, first=10) for _ in range(2))
    expire_numbers(shop, 7, "other")
    with Application(shop, lambda number: number >= 17):
        wait_for_headline(mixed, "3 of 10 failed again")
        wait_for_headline(good, "10 sent, none failed again")


@pytest.mark.parametrize(("rejected", "headline"), [(0, "10 sent, none failed again"), (2, "2 of 10 failed again")])
def test_unreadable_queue_gives_a_bound_until_it_is_scanned(
    shop, watched_broker, vhost, monkeypatch, rejected, headline
):
    monkeypatch.setattr(failures, "MAX_DEPTH", 0)
    shop.channel.queue_declare("other", durable=True, arguments=TO_DEAD)
    expire_numbers(shop, 10)
    before = scan(watched_broker, vhost)
    job = replay(watched_broker, vhost, target=SOURCE)
    expire_numbers(shop, 3, "other")
    with Application(shop, lambda number: number < rejected):
        result = wait_for_headline(job, f"Up to {3 + rejected} of 10 failed again")
        assert [one.result for one in list_unsuccessful_replays([before])] == [result]
        scan(watched_broker, vhost)
        wait_for_headline(job, headline)


def test_watching_uses_no_redelivery(broker, vhost):
    shop = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 5})
    expire_numbers(shop, 5)
    with Application(shop, lambda _: True):
        job = replay(register_test_broker(broker), vhost, target=SOURCE)
        wait_for_headline(job, ("Up to 5 of 5 failed again", "5 of 5 failed again"))
        # Warren never saw this message.
        shop.channel.basic_publish("", "work", b"5")
        shop.wait("dead", 6)
    *watched, unseen = (properties.headers.get("x-delivery-count", 0) for _, properties, _ in shop.take("dead"))
    assert max(watched) <= unseen
    shop.close()


def test_failures_that_are_republished_without_headers_are_reported(shop, watched_broker, vhost):
    expire_numbers(shop, 4)
    job = replay(watched_broker, vhost, target=SOURCE)
    for body in shop.bodies("work"):
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(headers={"error": "boom"}))
    assert wait_for_headline(job, "Up to 4 of 4 failed again").outcome == "possibly_failed"


def test_failures_in_the_targets_own_dead_letter_queue_are_counted(shop, watched_broker, vhost):
    shop.channel.queue_declare("elsewhere", durable=True)
    shop.channel.queue_declare("new", durable=True, arguments=TO_DEAD | {"x-dead-letter-routing-key": "elsewhere"})
    expire_numbers(shop, 6)
    with Application(shop, lambda _: True, queue="new"):
        wait_for_headline(replay(watched_broker, vhost, target=Target("queue", queue="new")), "6 of 6 failed again")


def test_rejected_and_dropped_messages_are_no_success(shop, watched_broker, vhost):
    shop.channel.queue_declare("lossy", durable=True)
    expire_numbers(shop, 6)
    with Application(shop, lambda number: number == 3, queue="lossy"):
        job = replay(watched_broker, vhost, target=Target("queue", queue="lossy"))
        assert "no ack" in wait_for_headline(job, "6 sent, result unknown").detail


def test_messages_in_a_retry_queue_are_no_success(shop, watched_broker, vhost):
    back = TO_DEAD | {"x-dead-letter-routing-key": "jobs", "x-message-ttl": 600_000}
    shop.channel.queue_declare("jobs.retry", durable=True, arguments=back)
    shop.channel.queue_declare("jobs", durable=True, arguments=TO_DEAD | {"x-dead-letter-routing-key": "jobs.retry"})
    expire_numbers(shop, 6)
    with Application(shop, lambda _: True, queue="jobs"):
        job = replay(watched_broker, vhost, target=Target("queue", queue="jobs"))
        wait_for_headline(job, "6 sent, some waiting for a retry")


def test_retry_queue_that_is_declared_on_its_first_use_is_watched(shop, watched_broker, vhost):
    expire_numbers(shop, 6)
    job = replay(watched_broker, vhost, target=SOURCE)
    back = TO_DEAD | {"x-dead-letter-routing-key": "work", "x-message-ttl": 600_000}
    shop.channel.queue_declare("delay.600000", durable=True, arguments=back)
    for _, properties, body in shop.take("work"):
        shop.channel.basic_publish("", "delay.600000", body, properties)
    wait_for_headline(job, "6 sent, some waiting for a retry")


def test_messages_in_a_long_retry_ladder_are_no_success(shop, watched_broker, vhost, clock):
    for seconds in (30, 600):
        back = TO_DEAD | {"x-dead-letter-routing-key": "work", "x-message-ttl": seconds * 1000}
        shop.channel.queue_declare(f"retry.{seconds}s.work", durable=True, arguments=back)
    expire_numbers(shop, 6)
    job = replay(watched_broker, vhost, target=SOURCE)
    for _, properties, body in shop.take("work"):
        shop.channel.basic_publish("", "retry.600s.work", body, properties)
    wait_for_headline(job, "6 sent, some waiting for a retry")
    clock.advance(400)
    assert check_result(job).headline == "6 sent, some waiting for a retry"


def test_downstream_failure_that_inherited_the_header_is_not_counted(shop, watched_broker, vhost):
    shop.channel.queue_declare("invoices", durable=True, arguments=TO_DEAD)
    expire_numbers(shop, 3)
    job = replay(watched_broker, vhost, target=SOURCE)
    with Application(shop, lambda _: True, queue="invoices"):
        for _ in range(3):
            method, properties, body = shop.channel.basic_get("work")
            shop.channel.basic_publish("", "invoices", body, properties)
            shop.channel.basic_ack(method.delivery_tag)
        shop.wait("dead", 3)
    assert [(one.count, one.came_back) for one in scan(watched_broker, vhost).groups.all()] == [(3, 0)]
    wait_for_headline(job, "3 sent, none failed again")


def test_requeue_loop_is_reported(shop, watched_broker, vhost):
    expire_numbers(shop, 5)
    with Application(shop, lambda _: True, requeue=True, work_s=0.02):
        wait_for_headline(replay(watched_broker, vhost, target=SOURCE), "5 sent, possible requeue loop")


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_immediate_failures_are_counted_when_the_job_is_done(broker, vhost, kind):
    shop = Shop(broker, vhost, kind)
    expire_numbers(shop, 10)
    with Application(shop, lambda _: True):
        job = replay(register_test_broker(broker), vhost, target=SOURCE)
    if kind == "classic" or not broker.version.startswith(("4.0", "4.1", "4.2")):
        assert (job.state, job.counts["came_back"], job.counts["left"]) == ("done", 10, 10)
    assert sorted(map(int, shop.bodies("dead"))) == list(range(10))
    shop.close()


def test_test_batch_reports_its_failures(shop, watched_broker, vhost):
    expire_numbers(shop, 2500)
    with Application(shop, lambda number: number == 0):
        job = replay(watched_broker, vhost, target=SOURCE, canary=3)
        assert "1 of them failed again" in job.detail
        wait_for_headline(job, "1 of 3 failed again")
    assert job.state == "waiting"
    assert "1 of them failed again" in job.detail


def test_failures_that_another_job_removed_first_are_not_forgotten(shop, watched_broker, vhost):
    expire_numbers(shop, 30)
    with Application(shop, lambda number: number >= 5):
        good, bad = (replay(watched_broker, vhost, target=SOURCE, first=5) for _ in range(2))
        shop.wait("dead", 25)
        replay(watched_broker, vhost, kind=ArchiveSpec, select=MessageSelection(reason="rejected"))
        wait_for_headline(bad, "5 of 5 failed again")
        wait_for_headline(good, "5 sent, none failed again")
    rights = load_rights(make_user("mara", Role.VIEWER))
    assert [row.replay.job for row in build_replay_list(rights, UTC, Show.FAILED).rows] == [bad]
