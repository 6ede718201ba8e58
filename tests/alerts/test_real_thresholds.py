"""A running Warren evaluates windows, sums and a queue that disappears on a real broker. The oracle is the webhook."""

import threading

import pytest

from tests.alerts.receivers import http_receiver
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def add_rules(server, vhost, receiver, *rules):
    api, url = server.api(server.token()), f"{server.url}/api/v1/alerts"
    channel = {"name": vhost, "kind": "webhook", "settings": {"url": receiver.url}}
    assert api.post(f"{url}/channels", json=channel, timeout=scale_timeout(60)).status_code == 201
    for rule in rules:
        body = rule | {"name": f"{rule['name']} {vhost}", "vhost": vhost, "notify": [vhost]}
        created = api.post(f"{url}/rules", json=body, timeout=scale_timeout(60))
        assert created.status_code == 201, created.text
    return api


def wait_for_message(server, receiver, name, status, amqp=None):
    def find():
        if amqp:
            amqp.process_data_events()
        sent = [request.json for request in receiver.requests]
        return [one for one in sent if one["rule"].startswith(name) and one["status"] == status]

    wait_until(find, 240, f"{name} is {status}", lambda: f"{[one.json for one in receiver.requests]}\n{server.log}")
    return find()[0]


def test_auto_delete_queue_that_leaves_with_its_consumer_notifies(shop_dashboard, vhost, amqp):
    def subscribe():
        channel = amqp.channel()
        channel.queue_declare("shipping", durable=True, auto_delete=True, arguments={"x-queue-type": "classic"})
        channel.basic_consume("shipping", lambda *_: None)
        return channel

    def is_known():
        amqp.process_data_events()
        queues = api.get(
            f"{shop_dashboard.url}/api/v1/brokers/1/queues", params={"vhost": vhost}, timeout=scale_timeout(60)
        ).json()
        return any(queue["figures"]["consumers"] == 1 and queue["type"] for queue in queues["items"])

    with http_receiver() as receiver:
        channel = subscribe()
        rule = {"name": "Shipping", "measure": "consumers", "object": "shipping", "below": 1, "for": "20s"}
        api = add_rules(shop_dashboard, vhost, receiver, rule | {"on_missing": "fire_if_gone", "resolve_after": "0s"})
        wait_until(is_known, 180, "Warren has seen the consumer")
        channel.close()

        sent = wait_for_message(shop_dashboard, receiver, "Shipping", "firing", amqp)
        assert sent["title"].startswith("Warning: Queue missing (shipping")
        assert "the queue is gone" in sent["text"]
        problems = api.get(
            f"{shop_dashboard.url}/api/v1/problems", params={"vhost": vhost}, timeout=scale_timeout(60)
        ).json()
        assert any("The queue is gone." in str(problem) for problem in problems["items"])

        subscribe()
        assert "exists again" in wait_for_message(shop_dashboard, receiver, "Shipping", "resolved", amqp)["text"]


def test_bursts_are_averaged_and_selected_queues_are_summed(shop_dashboard, vhost, amqp):
    channel = amqp.channel()
    for name, count in {"imports": 0, "orders": 6, "mails": 6, "mails.dlq": 500, "notifications": 500}.items():
        channel.queue_declare(name, durable=True)
        for _ in range(count):
            channel.basic_publish("", name, b"x")
    done = threading.Event()

    def publish_bursts():
        """Publish 5 messages per second on average."""
        while not done.is_set():
            for _ in range(150):
                channel.basic_publish("", "imports", b"x")
            amqp.sleep(30)

    publisher = threading.Thread(target=publish_bursts)
    publisher.start()
    rate = {"measure": "publish_rate", "object": "imports", "window": "2m", "for": "45s"}
    total = {"measure": "ready", "exclude": ["notif*", "imports"], "work_queues_only": True, "sum": True, "for": "75s"}
    try:
        with http_receiver() as receiver:
            rules = rate | {"name": "Busy", "above": 1}, rate | {"name": "Quiet", "below": 1}
            add_rules(shop_dashboard, vhost, receiver, *rules, total | {"name": "Total", "above": 10})
            assert "(2 min average)" in wait_for_message(shop_dashboard, receiver, "Busy", "firing")["text"]
            assert wait_for_message(shop_dashboard, receiver, "Total", "firing")["objects"][0]["value"] == 12
            assert not any(request.json["rule"].startswith("Quiet") for request in receiver.requests)
    finally:
        done.set()
        publisher.join()
