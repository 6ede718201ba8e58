"""A publish that would push messages out of a full queue needs consent, in every interface and on every route."""

import io
import json
import sys
from urllib.parse import urlsplit

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.management import CommandError, call_command

from brokers.jobs.models import Job, JobState
from brokers.messages.content.models import MaskingRule
from tests.messages.auto_scans.site import poll_now
from tests.operations.losses.conftest import Site
from tests.support.messages.dead_letters import run_job_inline
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def old(count: int) -> list[str]:
    return [f"old {number}" for number in range(count)]


def publish(site: Site, count: int, exchange: str = "amq.default", key: str = "orders", message=None, **fields):
    messages = [{"body": "new", **(message or {})}] * count
    return site.post(f"exchanges/{site.vhost}/{exchange}/publish", {"messages": messages, "key": key, **fields})


def assert_refused(answer, count: int, queue: str = "orders") -> None:
    assert answer.status_code == 409, answer.content
    detail = answer.json()["detail"]
    assert f"“{queue}”" in detail
    assert f"set `expected_messages` to {count}." in detail


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_publishing_60_messages_to_a_full_queue_destroys_nothing(site, queue_type):
    site.declare("orders", 100, max_length=100, queue_type=queue_type)
    answer = site.post(f"queues/{site.vhost}/orders/publish", {"messages": [{"body": "new"}] * 60})
    assert site.read("orders") == old(100)
    assert_refused(answer, 60)


def test_consent_covers_no_more_than_its_count(site):
    site.declare("orders", 8, max_length=10)
    assert publish(site, 2).json()["routed"] == 2
    assert_refused(publish(site, 3, expected_messages=2), 3)
    assert publish(site, 3, expected_messages=3).json()["routed"] == 3
    preview = publish(site, 1, dry_run=True).json()["preview"]
    assert preview["messages"] == 1
    assert publish(site, 2, confirmation=preview["confirmation"]).status_code == 409
    preview = publish(site, 1, dry_run=True).json()["preview"]
    assert publish(site, 1, confirmation=preview["confirmation"]).json()["routed"] == 1
    assert site.read("orders") == old(8)[4:] + ["new"] * 6


def test_every_route_to_a_full_queue_is_found(site):
    site.declare("orders", 5)
    site.declare("other")
    # RabbitMQ's statistics don't show this limit yet.
    site.set_policy("cap", "^orders$", {"max-length": 5}, kind="operator-policies")
    site.bind("topic", "topic", "orders", "order.#")
    site.bind("headers", "headers", "orders", kind_of="order")
    site.bind("spare", "fanout", "orders")
    site.put("exchanges", "front", {"type": "fanout"})
    site.rabbit.api("POST", f"bindings/{site.vhost}/e/front/e/topic", {})
    site.put("exchanges", "by-argument", {"type": "direct", "arguments": {"alternate-exchange": "spare"}})
    site.put("exchanges", "by-policy", {"type": "direct"})
    site.put("policies", "spare", {"pattern": "^by-policy$", "definition": {"alternate-exchange": "spare"}})
    for exchange, key, headers in (
        ("topic", "order.paid", {}),
        ("front", "order.paid", {}),
        ("headers", "", {"kind_of": "order"}),
        ("by-argument", "any", {}),
        ("by-policy", "any", {}),
        ("amq.default", "other", {"CC": ["orders"]}),
        ("topic", "none", {"BCC": ["order.paid"]}),
    ):
        assert_refused(publish(site, 1, exchange, key, {"headers": headers}), 1)
        body = {"routing_key": key, "payload": "new", "payload_encoding": "string", "properties": {"headers": headers}}
        answer = site.call_gateway("POST", f"exchanges/{site.vhost}/{exchange}/publish", body)
        assert answer.status_code == 400
        assert "--allow-message-loss" in answer.json()["reason"]
    assert publish(site, 1, "topic", "invoice.paid").json()["unroutable"] == 1
    assert publish(site, 1, key="other").json()["routed"] == 1
    assert site.read("orders") == old(5)


def test_queue_that_rejects_or_dead_letters_needs_no_consent(site):
    site.declare("rejects", 2, max_length=2, overflow="reject-publish")
    assert publish(site, 1, key="rejects").json()["refused"] == 1
    site.declare("dead", max_length=4)
    site.bind("dlx", "direct", "dead", "orders")
    site.declare("orders", 5, max_length=5, dead_letter_exchange="dlx")
    assert publish(site, 3).json()["routed"] == 3
    wait_until(lambda: site.count("dead") == 3, 5, "the oldest messages are dead-lettered")
    # Now the dead-letter queue would overflow.
    assert_refused(publish(site, 3), 2, "dead")
    assert site.read("dead") == old(3)


def test_dead_letter_exchange_that_loses_messages_is_no_route(site):
    site.put("exchanges", "unbound", {"type": "fanout"})
    site.declare("missing", 2, max_length=2, dead_letter_exchange="absent")
    site.declare("nowhere", 2, max_length=2, dead_letter_exchange="unbound")
    site.declare("cycle", 2, max_length=2, dead_letter_exchange="")
    for queue in ("missing", "nowhere", "cycle"):
        assert_refused(publish(site, 1, key=queue), 1, queue)
        assert site.read(queue) == old(2)


@pytest.mark.slow
def test_size_limit_counts_messages_that_the_statistics_lack(site):
    site.declare("orders", max_length_bytes=5010)
    site.fill("orders", 5, size=1000)
    assert publish(site, 1, message={"body": "x" * 11}).status_code == 409
    assert publish(site, 1).json()["routed"] == 1
    assert site.read("orders") == [*old(5), "new"]


@pytest.mark.slow
def test_size_limit_uses_the_polled_size_if_the_statistics_have_none(site, monkeypatch):
    site.declare("orders", max_length_bytes=5010)
    site.fill("orders", 5, size=1000)
    monkeypatch.setattr("dashboard.operations.queries.publish_losses.Arrivals._fetch_statistics", lambda *_: {})
    assert publish(site, 1).status_code == 409
    wait_until(lambda: poll_now(site.broker.pk) or publish(site, 1).status_code == 200, 60, "a poll has the size")
    assert site.read("orders") == [*old(5), "new"]


def test_gateway_token_can_allow_the_loss(site):
    site.declare("orders", 2, max_length=2)
    body = {"routing_key": "orders", "payload": "new", "payload_encoding": "string", "properties": {}}
    answer = site.call_gateway("POST", f"exchanges/{site.vhost}/amq.default/publish", body, allow_message_loss=True)
    assert answer.json() == {"routed": True}
    assert site.read("orders") == ["old 1", "new"]


def test_command_names_the_flag_that_confirms(site, monkeypatch):
    def run(*options: str) -> None:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b'{"body": "new"}\n' * 3)))
        call_command("messages", "publish", "shop", site.vhost, "", "--key", "orders", *options)

    site.declare("orders", 4, max_length=5)
    with pytest.raises(CommandError, match=r"“orders”.* add --expected-messages 2\."):
        run()
    assert site.count("orders") == 4
    run("--expected-messages", "2")
    assert site.read("orders") == ["old 2", "old 3", "new", "new", "new"]


def test_page_asks_before_it_publishes(site):
    site.declare("orders", 2, max_length=2)
    page = Page.open(signed_in(site.user), f"/brokers/{site.broker.pk}/publish", vhost=site.vhost, queue="orders")
    page = page.press("Publish", body="new")
    assert "Up to 1 message will be deleted on shop" in page.text
    page.press("Publish anyway")
    assert site.read("orders") == ["old 1", "new"]


def test_file_job_drops_no_more_than_its_preview_showed(site):
    client, url = signed_in(site.user), f"/brokers/{site.broker.pk}/publish/file?vhost={site.vhost}"

    def post(**fields: str):
        file = SimpleUploadedFile("messages.jsonl", f"{json.dumps({'body': 'new'})}\n".encode() * 3)
        return client.post(url, {"to": "queue", "queue": "orders", "file": file, **fields})

    site.declare("orders", 1, max_length=4)
    preview = post()
    assert "will be deleted" not in Page(preview).text
    post(token=preview.context["token"])
    site.fill("orders", 2)
    assert run_job_inline(Job.objects.get()).state == JobState.FAILED
    assert site.count("orders") == 3

    preview = post()
    assert "Up to 2 messages will be deleted on shop" in Page(preview).text
    post(token=preview.context["token"])
    assert run_job_inline(Job.objects.latest("pk")).state == JobState.DONE
    assert site.read("orders") == ["old 1", "new", "new", "new"]


@pytest.mark.parametrize("has_rules", [True, False])
def test_rejecting_get_needs_consent_to_overflow_the_dead_letter_queue(site, has_rules):
    def reject(count):
        body = {"count": count, "ackmode": "reject_requeue_false", "encoding": "auto"}
        return site.call_gateway("POST", f"queues/{site.vhost}/orders/get", body)

    if not has_rules:
        MaskingRule.objects.all().delete()
    site.declare("dead", 3, max_length=5)
    site.declare("orders", 3, max_length=3, dead_letter_exchange="", dead_letter_routing_key="dead")
    refused = reject(100)
    assert (refused.status_code, "“dead”: 3 ready and 3 new" in refused.json()["reason"]) == (400, True)
    assert len(reject(2).json()) == 2
    wait_until(lambda: site.count("dead") == 5, 5, "the messages are dead-lettered")
    assert site.read("dead") == old(3) + old(2)


@pytest.mark.slow
@pytest.mark.parametrize("host", ["", "localhost", "127.0.0.1:5672", "{listener}"])
def test_shovel_that_keeps_routing_keys_needs_consent_to_overflow_a_queue(site, host):
    site.rabbit.skip_without("rabbitmq_shovel_management")
    site.declare("full", 5, max_length=5)
    site.bind("events", "direct", "full", "source")
    site.declare("source", 5)
    uri = f"amqp://{host}/{site.vhost}".format(listener=urlsplit(site.rabbit.amqp).netloc)
    shovel = {"src-uri": uri, "src-queue": "source", "dest-uri": uri, "dest-exchange": "events"}

    response = site.call_gateway("PUT", f"parameters/shovel/{site.vhost}/move", {"value": shovel})

    assert (response.status_code, "full" in response.text) == (400, True)
    assert site.count("source") == 5
