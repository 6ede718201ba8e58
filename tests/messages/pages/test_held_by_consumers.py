"""A queue whose messages are held by consumers is not called empty: on its page, in a dry run, or after a replay."""

import pytest

from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger.spec import ReplaySpec
from brokers.messages.reading.queues.unacked import count_unacked_messages
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.messages.pages.test_queue_page import build_queue_url, client_of, make_user
from tests.support.messages.dead_letters import Shop, replay
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html


def test_requeued_messages_do_not_count_as_unacked() -> None:
    stale = Queue(messages=3000, messages_unacknowledged=1000)
    assert [count_unacked_messages(stale, ready) for ready in (None, 0, 2000, 2600, 3000, 4000)] == [
        1000,
        1000,
        1000,
        400,
        0,
        0,
    ]


@pytest.mark.slow
def test_messages_held_by_consumers_are_reported(here: Broker, vhost: str, shop: Shop) -> None:
    consuming = shop.connection.channel()
    consuming.basic_qos(prefetch_count=4)
    consuming.basic_consume("dead", lambda *_: None)
    wait_until(
        lambda: shop.broker.api("GET", f"queues/{vhost}/dead").get("messages_unacknowledged") == 4, 30, "4 are unacked"
    )
    detail = "4 more messages are held by consumers (unacked)."
    assert dry_run_replay(here, ReplaySpec(vhost, "dead")).held_by_consumers == 4
    job = replay(here, vhost)
    assert job.detail == f"5 sent. {detail}"
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    assert detail in read_html(client.get(f"/replays/{job.pk}"))
    page = read_html(client.get(build_queue_url(here, vhost)))
    assert detail in page
    assert "is empty" not in page
