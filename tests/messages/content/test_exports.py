"""With the default rules, no export, command or assistant loses or shows a credential unasked."""

import json
from urllib.parse import urlencode

import pika
import pytest
from django.core.management import CommandError

from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.masking.rules import MASK
from brokers.messages.jobs.archive import archiving
from brokers.messages.store.safety_copies import store_safety_copies
from brokers.messages.store.storage import get_messages_with_content, get_stored_messages
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import NONE
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Permission
from tests.brokers.messages.test_messages_command import run
from tests.messages.content.conftest import make_api_caller
from tests.messages.content.test_planted_secret import make_operator
from tests.support.messages.archive import read_body
from tests.support.messages.scans import scan_queue
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.pages import Page, signed_in

__all__ = ["run"]

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
PLAIN = [b'{"order": 1}', b"\xff\x00\x01"]
BODIES = [*PLAIN, b'{"password": "hunter2"}']


def publish(shop, bodies, queue="dead"):
    for body in bodies:
        shop.channel.basic_publish("", queue, body, pika.BasicProperties(headers={"attempt": 3}))


@pytest.mark.parametrize("padding", [0, MAX_BYTES // 2])
def test_api_export_requires_a_choice_only_if_it_would_mask(here, vhost, shop, admin, padding):
    publish(shop, [*PLAIN, json.dumps({"pad": "x " * (padding // 2), "password": "hunter2"})])
    scan_queue(here, vhost)
    call, url = make_api_caller(admin), f"/brokers/{here.pk}/queues/{vhost}/dead/scan/export"
    refused = call("GET", url)
    assert refused.status_code == 409
    assert "masked=true" in refused.text
    assert not AuditEntry.objects.filter(action="letters.export").exists()
    client = signed_in(admin)
    assert json.loads(client.get(f"/api/v1{url}?q=order:1").getvalue())["body"].encode() == PLAIN[0]
    masked = client.get(f"/api/v1{url}?masked=true").getvalue().decode()
    assert (masked.count("\n"), MASK in masked, "hunter2" in masked) == (3, True, False)
    assert b"hunter2" in client.get(f"/api/v1{url}?reveal=Backup").getvalue()
    assert AuditEntry.objects.get(action="letters.reveal").intent == {"reason": "Backup", "messages": 3}
    assert signed_in(make_operator("omar", here, Permission.PEEK)).get(f"/api/v1{url}?reveal=x").status_code == 403


def test_pages_download_masks_only_on_request(here, vhost, shop, admin):
    publish(shop, BODIES)
    scan_queue(here, vhost)
    client, place = signed_in(admin), urlencode({"vhost": vhost, "name": "dead"})
    url = f"/brokers/{here.pk}/dead-letters/export?{place}"
    dialog = Page.open(client, url)
    assert "Download" not in dialog.links
    assert MASK.encode() in client.get(dialog.path + dialog.links["Download masked copy"]).getvalue()
    assert client.get(f"{url}&download=1&reveal=").status_code == 409
    assert b"hunter2" in client.get(f"{url}&download=1&reveal=Backup").getvalue()
    assert "Download unmasked" not in Page.open(signed_in(make_operator("omar", here, Permission.PEEK)), url).text
    plain, _, secret = archiving.archive_messages(here, vhost, "dead", 3, "sam").ids
    paths = (plain, secret, f"{secret}?masked=1")
    assert [client.get(f"/archive/messages/{path}").status_code for path in paths] == [200, 409, 200]


@pytest.mark.parametrize("flags", [(), ("--take",), ("--archive",)])
def test_failed_export_command_prints_and_removes_nothing(here, vhost, shop, run, capsys, flags):
    publish(shop, BODIES)
    with pytest.raises(CommandError, match="--reveal REASON, or --masked"):
        run("export", here.name, vhost, "dead", *flags)
    assert not capsys.readouterr().out
    shop.wait("dead", 3)
    status, masked, _ = run("export", here.name, vhost, "dead", "--masked")
    assert (status, masked.count("\n"), "hunter2" in masked) == (0, 3, False)
    status, revealed, _ = run("export", here.name, vhost, "dead", "--reveal", "Backup", *flags)
    assert (status, "hunter2" in revealed) == (0, True)


def test_export_that_cant_peek_first_fails_with_the_messages_in_the_archive(here, vhost, shop, run, capsys):
    shop.channel.queue_declare("jobs", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 0})
    publish(shop, BODIES, "jobs")
    shop.wait("jobs", 3)
    with pytest.raises(CommandError, match="archive now has 3 messages"):
        run("export", here.name, vhost, "jobs", "--archive", "--no-allow-policy")
    assert not capsys.readouterr().out
    assert [read_body(row) for row in get_messages_with_content().order_by("pk")] == BODIES


def test_safety_copies_are_printed_with_masks_only_on_request(here, vhost, run):
    store_safety_copies(here, vhost, "dead", [(Delivery(1, False, b"", b"", NONE, BODIES[2]), "")], "sam")
    with pytest.raises(CommandError, match="--masked"):
        run("copies", here.name, vhost, "dead")
    assert "hunter2" not in run("copies", here.name, vhost, "dead", "--masked")[1]
    assert "hunter2" in run("copies", here.name, vhost, "dead", "--reveal", "Backup")[1]


def get_through_gateway(user, here, vhost, queue, mode="ack_requeue_false", count=50):
    body = {"count": count, "ackmode": mode, "encoding": "auto"}
    return make_api_caller(user)("POST", f"/rabbitmq/{here.pk}/api/queues/{vhost}/{queue}/get", body)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize("mode", ["ack_requeue_false", "reject_requeue_false"])
def test_consuming_get_matches_rabbitmq_and_loses_nothing(here, vhost, shop, kind, mode):
    arguments = {"x-queue-type": kind, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    shop.channel.queue_declare("jobs", durable=True, arguments=arguments)
    user = make_operator("omar", here, Permission.PEEK, Permission.PURGE)
    publish(shop, PLAIN * 20, "jobs")
    direct = shop.broker.api("POST", f"queues/{vhost}/jobs/get", {"count": 2, "ackmode": mode, "encoding": "auto"})
    publish(shop, PLAIN, "jobs")
    got = get_through_gateway(user, here, vhost, "jobs", mode).json()
    assert (got[:2], len(got)) == (direct, 40)
    shop.wait("dead", 42 if mode.startswith("reject") else 0)

    publish(shop, BODIES, "jobs")
    refused = get_through_gateway(user, here, vhost, "jobs", mode)
    assert refused.status_code == 400
    assert "Nothing was consumed" in refused.text
    shop.wait("jobs", 3)
    assert shop.bodies("jobs") == BODIES


def test_refused_gets_lose_no_message_at_its_delivery_limit(here, vhost, shop, admin):
    shop.channel.queue_declare("jobs", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 1})
    publish(shop, BODIES[2:], "jobs")
    for attempt in range(3):
        if not get_stored_messages().exists():
            shop.wait("jobs", 1)
            response = get_through_gateway(admin, here, vhost, "jobs")
            assert response.status_code == 400, attempt
    archived = get_stored_messages().count()
    shop.wait("jobs", 1 - archived)
    assert ("Moved to Warren's archive" in response.text) == bool(archived)


def test_consuming_get_names_its_alternative_if_amqp_is_unreachable(here, vhost, shop, admin):
    publish(shop, PLAIN)
    Broker.objects.update(amqp_urls=f"amqp://127.0.0.1:{free_port()}", revision=here.revision + 1)
    assert "Warren-Reveal-Reason" in get_through_gateway(admin, here, vhost, "dead", count=1).json()["reason"]
    assert shop.bodies("dead") == PLAIN
