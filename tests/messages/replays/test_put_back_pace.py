"""Put back sends a work queue only what it can hold."""

from collections import Counter

import pytest

from dashboard.accounts.models import AuditEntry
from tests.messages.replays.test_archived_sources import archive
from tests.messages.replays.test_default_safety import add_subscriber
from tests.messages.replays.test_retry_routes import run_replay
from tests.messages.replays.test_target_capacity import publish_numbers, wait_until_processed
from tests.messages.replays.test_undo import run_job
from tests.support.messages.outcomes import Application
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def put_back(api, broker, vhost, **options):
    body = {"vhost": vhost, "queue": "work", "ids": None, **options}
    return api.call("POST", f"/brokers/{broker.pk}/inbox/put-back", body)


def set_policy(shop, definition):
    shop.broker.api("PUT", f"policies/{shop.vhost}/work", {"pattern": "^work$", "definition": definition})


def test_message_with_an_expiration_waits_for_a_consumer(watched_broker, vhost, shop, api):
    publish_numbers(shop, 1, "work")
    publish_numbers(shop, 3, "work", expiration="60000")
    archive(api, watched_broker, shop, "work", 4)
    assert "its messages expire after 1 min" in put_back(api, watched_broker, vhost).json()["detail"]
    assert shop.count("work") == 1
    with Application(shop, prefetch=1) as application:
        assert put_back(api, watched_broker, vhost).json() == {"put_back": 3}
        wait_until(lambda: application.processed.total() == 4, 30, "all are processed")
    assert application.processed == Counter([0, 0, 1, 2])


def test_consumers_clear_a_length_limit(watched_broker, vhost, shop, api):
    publish_numbers(shop, 30, "work")
    archive(api, watched_broker, shop, "work", 30)
    set_policy(shop, {"max-length": 4})
    with Application(shop, prefetch=1) as application:
        assert put_back(api, watched_broker, vhost).json() == {"put_back": 30}
        wait_until_processed(application.processed, 30)


def test_api_can_put_back_regardless_of_the_ttl(watched_broker, vhost, shop, api):
    publish_numbers(shop, 3, "work")
    archive(api, watched_broker, shop, "work", 3)
    set_policy(shop, {"message-ttl": 86_400_000})
    assert "`max_backlog` null" in put_back(api, watched_broker, vhost).json()["detail"]
    assert put_back(api, watched_broker, vhost, max_backlog=None).json() == {"put_back": 3}

    shop.channel.queue_declare("holding", durable=True)
    move = run_replay(api, watched_broker, vhost, queue="work", to_queue="holding")
    api.call("POST", f"/replays/{move.pk}/put-back")
    assert run_job().state == "paused"
    api.call("POST", f"/replays/{move.pk}/put-back", {"max_backlog": None})
    assert run_job().state == "done"
    assert shop.count("work") == 3


def test_declared_exchange_is_audited(watched_broker, vhost, shop, api):
    add_subscriber(shop)
    shop.channel.basic_publish("orders", "order.created", b"a")
    archive(api, watched_broker, shop, "work", 1)
    put_back(api, watched_broker, vhost)
    assert AuditEntry.objects.get(action="letters.put_back").intent["declared_exchanges"] == ["warren.replay.work"]
