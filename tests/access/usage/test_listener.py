"""The event listener against a real broker."""

import pika
import pytest

from brokers.access import history
from brokers.access.models import AccessChange
from brokers.access.state import fetch_records
from brokers.access.usage import coverage, queue_limits, session
from brokers.access.usage.evidence import read_refused_operations, read_user_activity
from brokers.access.usage.models import Observation, UsageState
from brokers.access.usage.operations import UsageSource
from brokers.access.usage.settings import disable_listener, enable_listener
from brokers.core.clock import now_ms
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.timeline.queries import TimelineTarget, read_timeline
from tests.access.usage.conftest import add_user, connect_as, listen_in_background
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.traffic.lag_run import read_definitions, run_poll_now
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def vhost(event_broker):
    name = event_broker.make_vhost()
    yield name
    event_broker.delete_vhost(name)


@pytest.fixture
def shop(event_broker, vhost, monkeypatch):
    monkeypatch.setattr(session, "FLUSH_MS", 100)
    monkeypatch.setattr("brokers.access.usage.sampler.EVERY_MS", 300)
    broker = register_test_broker(event_broker)
    broker.budget_percent = 100
    broker.save()
    wait_until(lambda: run_poll_now(broker.pk) and broker.snapshots.exists(), 60, "the first poll")
    enable_listener(broker)
    return broker


def wait_for_listener(broker):
    def errors():
        return str(UsageState.objects.get(broker=broker).errors)

    wait_until(
        lambda: coverage.get_data_source_start_ms(broker.pk, UsageSource.CHANNELS, now_ms()), 60, "coverage", errors
    )


def wait_for_uses(broker, user, vhost, expected):
    def uses():
        return {(use.operation, use.pattern or use.name) for use in read_user_activity(broker, user, vhost, 0).uses}

    wait_until(lambda: uses() == expected, 60, "the expected uses", lambda: str(uses() ^ expected))


def test_listener_records_broker_events(event_broker, vhost, shop):
    read_definitions(shop.pk)
    history.record_access_changes(shop, fetch_records(shop))
    with listen_in_background():
        wait_for_listener(shop)
        user = add_user(event_broker, vhost, "app", "^(orders|amq\\.)")
        with connect_as(event_broker, vhost, user, "bestellung-ü 4711") as connection:
            channel = connection.channel()
            channel.exchange_declare("orders", durable=True)
            channel.queue_declare('orders."é', durable=True, arguments={"x-dead-letter-exchange": "orders.dlx-é€"})
            channel.queue_bind('orders."é', "orders", "private-key")
            for _ in range(3):
                channel.basic_consume(channel.queue_declare("", exclusive=True).method.queue, print)
            channel.basic_publish("orders", "private-key", b"private-body")
            channel.basic_get('orders."é')
            generated = r"amq\.gen-[A-Za-z0-9_-]+"
            expected = {
                *(("declare", name) for name in ("orders", 'orders."é', generated)),
                *(("forward_from", 'orders."é'), ("forward_to", "orders.dlx-é€")),
                *(("bind_from", "orders"), ("bind_to", 'orders."é')),
                *(("consume", generated), ("publish", "orders"), ("get", 'orders."é')),
            }
            wait_for_uses(shop, user, vhost, expected)
            with pytest.raises(pika.exceptions.ChannelClosedByBroker):
                connection.channel().queue_declare("pay'ments", durable=True)
        with pytest.raises(pika.exceptions.ProbableAuthenticationError):
            connect_as(event_broker, vhost, user, "app", password="wrong")
        failures = Observation.objects.filter(user=user, operation="failed_sign_in")
        wait_until(lambda: failures.exists() and read_refused_operations(shop), 60, "the failures")

    (client,) = read_user_activity(shop, user, vhost, 0).clients
    assert (client.name, client.protocol, client.host) == ("bestellung-ü *", "AMQP 0-9-1", "127.0.0.1")
    assert [(row.host, row.count) for row in failures] == [("127.0.0.1", 1)]
    (refusal,) = [one for one in read_refused_operations(shop) if one.user == user]
    assert (refusal.vhost, refusal.operation, refusal.name) == (vhost, "queue.declare", "pay'ments")
    assert "private" not in str(list(Observation.objects.values()))

    read_definitions(shop.pk)
    history.record_access_changes(shop, fetch_records(shop))
    who = {
        event.title: event.who
        for event in read_timeline(get_command_line_actor().rights, TimelineTarget(shop.pk, vhost)).events
    }
    assert who["Exchange orders declared"] == f"{user} (on the broker)"
    assert set(AccessChange.objects.filter(user=user).values_list("author", flat=True)) == {event_broker.username}


def test_history_names_the_member_instead_of_warrens_user(event_broker, vhost, shop):
    api = make_api_client(make_user("ana", Role.ADMINISTRATOR))
    user = add_user(event_broker, vhost, "app")
    history.record_access_changes(shop, fetch_records(shop))
    with listen_in_background():
        wait_for_listener(shop)
        values = {"user": user, "vhost": vhost, "configure": "", "write": "", "read": "^a$"}
        assert api.status(f"/brokers/{shop.pk}/operations/permission.set", "POST", values) == 200
        other = add_user(event_broker, vhost, "other")
        history.record_access_changes(shop, fetch_records(shop))
        outside = AccessChange.objects.filter(user=other, author=event_broker.username, by_whom="")
        wait_until(lambda: outside.count() == 2, 60, "the authors of the outside changes")

    assert list(AccessChange.objects.filter(user=user).values_list("by_whom", "author")) == [("ana", "")]


def test_listener_reports_lost_events(event_broker, vhost, shop, monkeypatch):
    monkeypatch.setattr(queue_limits, "MAX_LENGTH", 100)
    monkeypatch.setattr(session, "_PREFETCH", 10)
    user = add_user(event_broker, vhost, "app")
    queue_path = f"queues/%2F/{UsageState.objects.get(broker=shop).queue}"

    def gaps():
        return [gap.reason for gap in read_user_activity(shop, user, vhost, 0).coverage[UsageSource.EVENTS].gaps]

    with listen_in_background():
        wait_for_listener(shop)
        connection = connect_as(event_broker, vhost, user, "app")
        channel = connection.channel()
        channel.exchange_declare("before")
        wait_for_uses(shop, user, vhost, {("declare", "before")})
    channel.exchange_declare("meanwhile")
    channel.basic_publish("before", "", b"")
    with listen_in_background():
        wait_for_uses(shop, user, vhost, {("declare", "before"), ("declare", "meanwhile"), ("publish", "before")})
    assert gaps() == []

    for _ in range(100):
        connection.channel().close()
    connection.close()
    with event_broker.connect("/") as admin:
        passive = admin.channel()
        name = queue_path.rpartition("/")[2]
        wait_until(lambda: passive.queue_declare(name, passive=True).method.message_count == 100, 60, "a full queue")
    with listen_in_background():
        assert wait_until(gaps, 60, "the gap")[0] == "The listener's queue was full, so RabbitMQ dropped events."
        disable_listener(shop)
        wait_until(lambda: event_broker.api("GET", queue_path, expect=(404,)) is None, 60, "the queue's deletion")
