"""Failure mappings, and what happens to a group's history when its messages are regrouped."""

import json

import pika
import pytest

from brokers.core import clock
from brokers.findings.silences.models import Silence
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import FailureMapping, MaskingRule
from brokers.messages.content.reading import load_content_reader
from brokers.messages.models import FailureGroup
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.brokers.messages.test_groups import DIED
from tests.brokers.rabbitmq.libraries.samples import Sample
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import Shop
from tests.support.messages.groups import compute_group
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import signed_in

URL = "/settings/decoding/mappings"
PATHS = {
    "error": "header.app.failure.why",
    "trace": "body.tries.0.stack",
    "source_queue": "header.from",
    "group_by": "body.tenant",
}
MESSAGE = Sample(
    "",
    {"app.failure": {"why": "no stock for acme"}, "from": "orders"},
    json.dumps({"tenant": "acme", "tries": [{"stack": ["StockError: x", "  at pick (a.js:1)"]}]}),
    {},
).message


@pytest.mark.django_db
def test_mapping_is_added_edited_and_deleted_with_audit() -> None:
    client = signed_in(make_user("maya", Role.ADMINISTRATOR))
    dialog, version = Dialog(client, f"{URL}/add"), load_content_reader().version
    assert "at least one" in dialog.submit(pattern="*.dlq").text
    assert "such as header.x-reason" in dialog.submit(pattern="*.dlq", error="why").text
    assert dialog.submit(pattern="*.dlq", **PATHS).status == 302
    assert "already exists" in dialog.submit(pattern="*.dlq", **PATHS).text
    assert load_content_reader().version != version
    group = load_content_reader("a.dlq").read(MESSAGE).failure_group
    assert (group.title, group.source_queue, group.message_type) == ("StockError: no stock for acme", "orders", "acme")
    assert load_content_reader("other").read(MESSAGE).failure_group.title == "Published by a client"

    own_url = f"{URL}/{FailureMapping.objects.get().pk}"
    local = signed_in(make_user("local", (Role.ADMINISTRATOR, make_broker())))
    assert {local.post(url).status_code for url in (f"{URL}/add", own_url, f"{own_url}/delete")} == {403}
    Dialog(client, own_url).submit(pattern="other")
    assert load_content_reader("other").read(MESSAGE).failure_group == group
    client.post(f"{own_url}/delete")
    assert load_content_reader().version == version
    done = AuditEntry.objects.filter(outcome="done", action__startswith="failure_mapping.").order_by("pk")
    assert [entry.action.partition(".")[2] for entry in done] == ["save", "save", "delete"]


@pytest.mark.django_db
def test_most_specific_pattern_wins() -> None:
    for pattern in ("*", "a.dlq*", "a.dlq", "*.dlq"):
        FailureMapping.objects.create(pattern=pattern, error=f"body.{pattern}")
    assert [load_content_reader(name).failure_mapping.error for name in ("a.dlq", "b.dlq")] == [
        "body.a.dlq",
        "body.*.dlq",
    ]


@pytest.mark.django_db
def test_mapping_does_not_reveal_masked_values() -> None:
    FailureMapping.objects.create(pattern="*", **PATHS | {"source_queue": "body.tenant"})
    MaskingRule.objects.create(kind="field", pattern="tenant")
    content = load_content_reader("dead").read(MESSAGE)
    assert content.failure_group.title == f"StockError: no stock for {MASK}"
    assert "acme" not in repr((content.failure_group, content.failure_details, content.unmasked_origin))


@pytest.mark.slow
def test_notes_follow_messages_into_their_new_groups(watched_broker: Broker, vhost: str, shop: Shop) -> None:
    sample = Sample("", DIED | {"rascal": {"error": {"message": "db timeout"}}})
    for tenant in "ab":
        properties = pika.BasicProperties(headers=sample.headers | {"tenant": tenant}, **sample.properties)
        shop.channel.basic_publish("", "dead", sample.body.encode(), properties)
    unmapped = FailureGroup.objects.create(
        broker=watched_broker,
        vhost=vhost,
        queue="dead",
        key=compute_group(sample.message.properties, sample.message.body).key,
        read_ms=clock.now_ms(),
        silence=Silence.objects.create(until="undone", created_ms=0),
    )
    unmapped.events.create(kind="note", at_ms=1, text="Ticket 7")

    def scan_notes() -> list[tuple[bool, list[str]]]:
        groups = [one.group for one in scan_queue(watched_broker, vhost).groups.order_by("number")]
        return [(group.silenced, sorted(event.text for event in group.events.all())) for group in groups]

    FailureMapping.objects.create(pattern="dead", group_by="header.tenant")
    assert scan_notes() == [(True, ["Ticket 7"])] * 2
    FailureGroup.objects.latest("pk").events.create(kind="note", at_ms=2, text="Ticket 8")
    FailureMapping.objects.all().delete()
    later = sample.headers | {"rascal": {"error": {"message": "new"}}, "x-failed-at": clock.now_ms() + 1000}
    shop.channel.basic_publish("", "dead", b"{}", pika.BasicProperties(headers=later, **sample.properties))
    assert scan_notes() == [(True, ["Ticket 7", "Ticket 8"]), (False, [])]
