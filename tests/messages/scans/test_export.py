"""Any selection can be exported from its page."""

import json
import sys

import pytest
from django.core.management import call_command

from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.models import MaskingRule
from brokers.messages.jobs.archive import archiving
from dashboard.accounts.api.streaming import BrokenOffError
from dashboard.accounts.models import AuditEntry
from tests.messages.pages.test_queue_page import build_queue_url
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page


def download(dialog):
    response = dialog.client.get(dialog.path + dialog.links["Download"])
    return [json.loads(line)["body"].encode() for line in response.getvalue().splitlines()]


@pytest.mark.gate
def test_export_has_exactly_the_selected_messages(here, vhost, shop, admin):
    scan_queue(here, vhost)
    dialog = (
        Page.open(admin, build_queue_url(here, vhost)).follow("CardRefused: card … is not valid").follow("Export 3…")
    )
    assert download(dialog) == shop.bodies("dead")[2::3]
    assert AuditEntry.objects.get(action="letters.export").intent == {"messages": 3}
    response = admin.get(f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/scan/export?q=order:4")
    assert json.loads(response.getvalue())["properties"]["message_id"] == "m-4"


@pytest.mark.gate
@pytest.mark.parametrize("is_command", [False, True])
def test_new_masking_rule_applies_to_the_next_batch(here, vhost, shop, admin, monkeypatch, is_command):
    shop.take("dead")
    for number in range(1100):
        shop.channel.basic_publish("", "dead", json.dumps({"pin": f"secret-{number}", "pad": "x" * 1000}))
    pieces = []

    def receive(piece):
        pieces.append(piece)
        MaskingRule.objects.get_or_create(kind="field", pattern="pin")

    if is_command:
        monkeypatch.setattr(sys.stdout, "write", receive)
        call_command("messages", "export", here.name, vhost, "dead", "--masked")
    else:
        scan_queue(here, vhost)
        for piece in admin.get(f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/scan/export?masked=true"):
            receive(piece.decode())
    is_unmasked = ["secret-" in line for line in "".join(pieces).splitlines()]
    assert is_unmasked[0]
    assert is_unmasked[500:] == [False] * 600


@pytest.mark.gate
def test_rule_that_is_added_during_an_export_aborts_it(here, vhost, shop, admin):
    for number in range(1100):
        shop.channel.basic_publish("", "dead", json.dumps({"pin": number, "pad": "x" * 1000}))
    scan_queue(here, vhost)
    pieces = iter(admin.get(f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/scan/export"))
    next(pieces)
    MaskingRule.objects.create(kind="field", pattern="pin")
    with pytest.raises(BrokenOffError):
        list(pieces)


@pytest.mark.slow
def test_large_body_is_exported_whole_or_not_at_all(here, vhost, shop, admin):
    large = b"x" * (MAX_BYTES + 9)
    shop.channel.basic_publish("", "dead", large)
    scan_queue(here, vhost)
    dialog = Page.open(admin, build_queue_url(here, vhost)).follow("Export 10…")
    assert "1 message is left out" in dialog.text
    assert len(download(dialog)) == 9
    url = f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/scan/export"
    assert admin.get(url).status_code == 409
    partial = admin.get(f"{url}?skip_large=true")
    assert (len(partial.getvalue().splitlines()), partial["Warren-Messages-Too-Large"]) == (9, "1")
    archiving.archive_messages(here, vhost, "dead", 10, "sam")
    assert download(Page.open(admin, "/dead-letters/search", q="xxx").follow("Export 1…")) == [large]
