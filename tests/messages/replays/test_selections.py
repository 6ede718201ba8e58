"""Actions on messages from a scan take exactly the messages that their dialog counted."""

# ruff: noqa: F811 - the imported fixture is a parameter

import json
import time
from urllib.parse import urlencode

import pika
import pytest
from django.test import Client

from brokers.jobs.models import LIVE, Job, JobAttachment
from brokers.messages.content.models import MaskingRule
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage, Reason, Scan
from brokers.messages.reading.consuming import reader
from brokers.messages.store.segments import get_segments
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.pages.conftest import here  # noqa: F401 - a fixture
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, run_job_inline
from tests.support.messages.scans import fill_with_failures, generate_spring_failures, scan_queue
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate


@pytest.fixture
def admin(here: Broker) -> Client:
    return client_of(make_user("maya", (Role.ADMINISTRATOR, None, "")))


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The queues that were read."""
    queues: list[bytes] = []
    original = reader.Reader.__init__

    def record(self: reader.Reader, connection: object, queue: bytes, *args: object, **kwargs: object) -> None:
        queues.append(queue)
        original(self, connection, queue, *args, **kwargs)

    monkeypatch.setattr(reader.Reader, "__init__", record)
    return queues


def url(scan: Scan, action: str, group: int | None = None, **more: str) -> str:
    """Return a dialog's URL. `group` is the rank of a failure group by size, among those that still have messages."""
    query = {"vhost": scan.vhost, "name": scan.queue, "scan": scan.revision, **more}
    if group is not None:
        query["group"] = select_messages(scan, Selection()).group_keys[group]
    return f"/brokers/{scan.broker_id}/dead-letters/{action}?{urlencode(query)}"


def run_job() -> Job:
    return run_job_inline(Job.objects.get(state__in=LIVE))


@pytest.mark.slow
def test_bulk_actions_ignore_messages_that_arrived_after_the_scan(
    here: Broker, vhost: str, shop: Shop, admin: Client, reads: list[bytes]
) -> None:
    fill_with_failures(shop, 100)
    scan = scan_queue(here, vhost)
    # These messages are in the same groups, but arrive after the scan.
    for body, properties in generate_spring_failures(10):
        shop.channel.basic_publish("", "dead", body + b" ", properties)
    depth = shop.count("dead")
    reads.clear()
    replay, delete, archive = (
        Dialog(admin, url(scan, action, rank)) for rank, action in enumerate(("replay", "delete", "archive"))
    )
    stale = Dialog(admin, url(scan, "delete", 0))
    assert [one.button for one in (replay, delete, archive)] == [
        "Replay 45 messages",
        "Delete 20 messages",
        "Archive 12 messages",
    ]
    # Spring's headers name no queue, so the bindings identify it.
    assert replay.fields["to"] == "own_queue"
    assert "45 messages will be sent to queue work" in replay.text
    assert "Messages go to <b><bdi>work</bdi>" in read_html(admin.get(url(scan, "checks", 0)))
    assert "may get duplicates" not in replay.text
    assert "Type dead to confirm" in delete.submit(do="start").text
    assert "Enter a queue name" in replay.submit(to="queue").text
    assert replay.submit(to="queue", to_queue="work", do="start").status == 422
    assert (reads, Job.objects.filter(state__in=LIVE).count()) == ([], 0)

    shop.channel.basic_get("dead", auto_ack=True)
    assert Dialog(admin, url(scan, "replay", 0)).submit(do="start").status == 302
    assert run_job().detail.startswith("44 sent. 1 selected message was no longer in the queue. Peek again")
    assert delete.submit().submit(typed="dead", do="start").status == 302
    assert run_job().detail == "20 deleted."
    assert "View failure group" in admin.get(f"/replays/{Job.objects.latest('pk').pk}").text
    assert archive.submit(do="start").status == 302
    assert run_job().detail == "12 archived."
    assert (shop.count("work"), shop.count("dead"), archiving.get_archived_messages(here, vhost, "dead").count()) == (
        44,
        depth - 77,
        12,
    )
    assert "The request has changed" in stale.submit(typed="dead", do="start").text
    actions = AuditEntry.objects.filter(outcome="done", action__startswith="letters.").order_by("pk")
    assert [entry.action for entry in actions] == ["letters.replay", "letters.delete", "letters.archive"]
    assert not JobAttachment.objects.exists()
    assert not get_segments(Reason.EDIT).exists()


def test_replay_dialog_warns_if_similar_messages_failed_recently(
    here: Broker, vhost: str, shop: Shop, admin: Client
) -> None:
    # The second failure is in the future, so that it counts as recent however long the scan takes.
    for failed_s in (1_700_000_000, int(time.time()) + 3600):
        headers = {"rbs2-source-queue": "work", "x-exception-message": "Timeout", "x-failed-at": failed_s}
        shop.channel.basic_publish("", "dead", b"{}", pika.BasicProperties(headers=headers))
    shop.wait("dead", 2)
    scan = scan_queue(here, vhost)
    oldest = select_messages(scan, Selection()).digests[0].hex()
    assert "The cause may not be fixed yet" in Dialog(admin, url(scan, "replay", digest=oldest)).text


def test_api_replays_messages_selected_from_a_scan(here: Broker, vhost: str, shop: Shop) -> None:
    fill_with_failures(shop, 20)
    scan = scan_queue(here, vhost)
    token = tokens.create_token(make_user("api", (Role.ADMINISTRATOR, None, "")), "test")[0]
    body = {"broker_id": here.pk, "vhost": vhost, "queue": "dead", "scan_id": scan.revision, "dry_run": True}

    def post(**more: object) -> tuple[int, dict[str, object]]:
        response = Client().post(
            "/api/v1/replays", body | more, "application/json", headers={"Authorization": f"Bearer {token}"}
        )
        return response.status_code, response.json()

    assert post(filters={"text": "Read timed out"})[1]["chosen"] == 9
    assert post(filters={"text": "no such text"})[0] == 422
    assert post(filters={"reason": "rejected"})[0] == 422
    assert post(scan_id=scan.revision + 1)[0] == 409


def test_edit_that_breaks_json_needs_confirmation(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    shop.channel.basic_publish("", "dead", b'{"currency": "XAU"}')
    scan = scan_queue(here, vhost)
    dialog = Dialog(admin, url(scan, "edit", digest=select_messages(scan, Selection()).digests[0].hex()))
    assert "invalid JSON" not in dialog.text
    rejected = dialog.submit(body='{"currency": EUR}', queue="work")
    assert rejected.status == 422
    assert "Invalid JSON at line 1, column 14." in rejected.text
    assert 'name="send_invalid_json"' in rejected.html
    assert not Job.objects.filter(state__in=LIVE).exists()
    assert rejected.submit(send_invalid_json="on").status == 302


def test_outdated_dialog_offers_to_reload(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    shop.channel.basic_publish("", "dead", b"body")
    outdated = url(scan_queue(here, vhost), "replay")
    Scan.objects.all().delete()
    scan_queue(here, vhost)
    assert 'href="/group?a=1">Reload page' in admin.get(outdated, headers={"Warren-Dialog": "/group?a=1"}).text
    assert "Reload page" not in admin.get(outdated).text


@pytest.mark.slow
@pytest.mark.parametrize("source", ["scan", "archive"])
def test_edited_message_replaces_the_original(here: Broker, vhost: str, shop: Shop, admin: Client, source: str) -> None:
    MaskingRule.objects.create(kind=MaskingRule.Kind.FIELD, pattern="card")
    body = b'{\r\n  "card": "s3cret",\n  "currency": "XAU"\r\n}'
    sent = {
        "content_type": "application/json",
        "timestamp": 17,
        "user_id": shop.broker.username,
        "priority": 0,
        "expiration": "600000",
    }
    origin = {"rbs2-source-queue": "work", "attempt": 3}
    for number in range(2):
        shop.channel.basic_publish(
            "", "dead", body, pika.BasicProperties(message_id=str(number), headers=origin, **sent)
        )
    if source == "scan":
        scan = scan_queue(here, vhost)
        address = url(scan, "edit", digest=select_messages(scan, Selection()).digests[1].hex())
    else:
        row_id = archiving.archive_messages(here, vhost, "dead", 2, "maya").ids[1]
        address = f"/brokers/{here.pk}/dead-letters/edit?vhost={vhost}&letter={row_id}"
        assert not archiving.search_archive(ArchivedMessage.objects.all(), "s3cret")
        assert len(archiving.search_archive(ArchivedMessage.objects.all(), "XAU")) == 2
    dialog = Dialog(admin, address)
    assert "s3cret" not in dialog.html
    edited = dialog.fields["body"].replace("XAU", "EUR")
    assert "not routed to any queue" in dialog.submit(body=edited, queue="missing", remove_original=None).text
    assert dialog.submit(body=edited, remove_original=None).status == 302
    assert dialog.submit(body=edited).status == 302
    if source == "archive":
        # The message would expire in a queue that has no consumers, but not in the archive.
        job = run_job()
        assert "its messages expire after 10 min" in job.detail
        admin.post(f"/replays/{job.pk}/steer", {"do": "resume", "unprotected": "on"})
    assert run_job().detail == "1 sent."

    delivered = shop.take("work")
    assert [data for _, _, data in delivered] == [body.replace(b"XAU", b"EUR")] * 2
    for _, properties, _ in delivered:
        assert {name: getattr(properties, name) for name in sent} == sent
        assert {name: value for name, value in properties.headers.items() if "x-warren" not in name} == {"attempt": 3}
    assert shop.count("dead") + archiving.get_archived_messages(here, vhost, "dead").count() == 1
    edits = AuditEntry.objects.filter(action="letters.edit", outcome="done").order_by("pk")
    assert [(one.intent["edited"], one.intent["original"]) for one in edits] == [
        (["body"], "kept"),
        (["body"], "removed"),
    ]
    assert "s3cret" not in json.dumps([list(Job.objects.values()), list(AuditEntry.objects.values())], default=str)
    assert not JobAttachment.objects.exists()
    assert not get_segments(Reason.EDIT).exists()
