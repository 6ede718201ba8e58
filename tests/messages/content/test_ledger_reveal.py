"""Revealing the message IDs and routing keys in a replay's ledger."""

import pika
import pytest

from brokers.jobs.models import Job, JobState
from brokers.jobs.services import create_job
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import MaskingRule
from brokers.messages.ledger.ledger import Entry, MessageOutcome, log_message_batch
from brokers.messages.ledger.spec import REPLAY, DeleteSpec, ReplaySpec, Target, serialize_replay_spec
from brokers.messages.models import ArchiveSegment
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Permission, Role
from tests.messages.content.test_planted_secret import make_operator
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import Shop, replay
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def job() -> Job:
    """A replay to another broker, which ran before the newest masking rule was added."""
    target = Target("exchange", exchange="orders", broker_id=make_broker("other").pk)
    params = serialize_replay_spec(ReplaySpec(vhost="shop", queue="dead", target=target))
    job = create_job(REPLAY, title="dead", source="dead", broker=make_broker("prod"), params=params, by_whom="sam")
    ids = ("ledger-0", "ledger-1", f"old-{MASK}")
    entries = [Entry(b"1", b"orders", b"key.ann", 9, False, None, message_id=one.encode()) for one in ids]
    log_message_batch(job.pk, 0, entries, bytes([MessageOutcome.SENT, MessageOutcome.DOUBT, MessageOutcome.SENT]))
    Job.objects.update(state=JobState.DONE)
    MaskingRule.objects.create(kind="field", pattern="email")
    return job


def list_reveals() -> list[tuple[str, str]]:
    return list(AuditEntry.objects.filter(action="letters.reveal").order_by("pk").values_list("who", "outcome"))


def test_pages_find_a_masked_id_and_audit_each_reveal(job: Job) -> None:
    client, url = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/replays/{job.pk}"
    dialog = Page.open(client, f"{url}/reveal")
    assert "Enter a reason." in dialog.press("Reveal", reason=" ").text
    found = dialog.press("Reveal", reason="Ticket 1", message_id="ledger-0").text
    assert "ledger-0 key.ann" in found
    assert "ledger-1" not in found
    assert "1 message ID could not be compared" in found
    assert "ledger-1 key.ann" in dialog.press("Reveal", reason="Ticket 1", message_id="").text
    doubts = Page.open(client, f"{url}/in-doubt")
    assert "1 of 1 match" in doubts.press("Select these", ids="ledger-1", reason="Ticket 1").text
    assert "No entry has the exact ID ledger" in dialog.press("Reveal", reason="Ticket 1", message_id="ledger").text
    assert list_reveals() == [("root", "done")] * 4
    scopes = [entry.intent["scope"] for entry in AuditEntry.objects.filter(action="letters.reveal").order_by("pk")]
    assert scopes == ["one message ID", "first 100 entries", "messages in doubt", "one message ID"]
    page = Page.open(client, url).text
    assert "Reveal…" in page
    assert "ledger-" not in page + doubts.text


def test_reveal_requires_the_permission_even_without_rules(job: Job) -> None:
    client, url = signed_in(make_operator("omar", job.broker, Permission.PEEK)), f"/replays/{job.pk}"
    assert "Reveal…" not in Page.open(client, url).text
    MaskingRule.objects.all().delete()
    responses = (
        client.post(f"{url}/reveal", {"reason": "x"}),
        client.post(f"{url}/in-doubt", {"reason": "x"}),
        client.get(f"/api/v1{url}/letters?reveal=x&format=csv"),
    )
    assert [response.status_code for response in responses] == [403] * 3
    assert list_reveals() == [("omar", "refused")] * 3


def test_api_reveals_ids_but_not_a_hidden_target(job: Job) -> None:
    client = signed_in(make_operator("rita", job.broker, Permission.PEEK, Permission.REVEAL))
    url = f"/api/v1/replays/{job.pk}/letters?reveal="
    assert client.get(f"{url}%20").json()["items"][0]["message_id"] == MASK
    assert client.get(f"{url}x", headers={"Sec-Fetch-Site": "cross-site"}).status_code == 403
    first = client.get(f"{url}x").json()["items"][0]
    assert (first["message_id"], first["routing_key"]) == ("ledger-0", "")
    assert b",sent,,,ledger-0," in b"".join(client.get(f"{url}x&format=csv").streaming_content)
    assert list_reveals() == [("rita", "done")] * 2


def test_ledger_of_a_removed_broker_can_be_revealed(job: Job) -> None:
    Job.objects.update(broker=None)
    dialog = Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), f"/replays/{job.pk}/reveal")
    assert "ledger-0" in dialog.press("Reveal", reason="Ticket 1").text


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_id_that_a_rule_matched_during_the_replay_can_be_revealed(here: Broker, vhost: str, shop: Shop) -> None:
    MaskingRule.objects.create(kind="field", pattern="name")
    shop.dead_letter([b'{"name": "Zebulon"}'], lambda _: pika.BasicProperties(message_id="m-Zebulon"))
    url = f"/api/v1/replays/{replay(here, vhost, keeps_undo=True).pk}/letters"
    [(_, delivered, _)] = shop.take("work")
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    assert client.get(url, {"reveal": "x"}).json()["items"][0]["message_id"] == delivered.message_id
    assert client.get(url).json()["items"][0]["message_id"] == f"m-{MASK}"
    # Without the message, Warren can't tell what the ID repeats.
    ArchiveSegment.objects.all().delete()
    assert client.get(url).json()["items"][0]["message_id"] == MASK


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("target", [Target("origin"), None, Target("queue", queue="missing")], ids=str)
def test_ledger_is_masked_only_when_it_is_shown(
    here: Broker, vhost: str, shop: Shop, monkeypatch: pytest.MonkeyPatch, target: Target | None
) -> None:
    ids = ["reset-hunter2", "order-7"]
    shop.dead_letter([b'{"token": "hunter2"}'] * 2, lambda number: pika.BasicProperties(message_id=ids[number]))
    if target and target.queue:
        # These messages are rejected, so only the scan has copies.
        shop.channel.queue_declare(
            "missing", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"}
        )
        scan_queue(here, vhost)
    with monkeypatch.context() as patch:
        patch.setattr("brokers.messages.content.reading.mask_message", lambda *_: pytest.fail("The replay masked."))
        job = replay(here, vhost, **({"target": target} if target else {"kind": DeleteSpec}), keeps_undo=True)
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    items = client.get(f"/api/v1/replays/{job.pk}/letters").json()["items"]
    assert [item["message_id"] for item in items] == [f"reset-{MASK}", "order-7"], job.detail


def test_default_rules_leave_the_ids_in_an_old_ledger_visible(job: Job) -> None:
    MaskingRule.objects.filter(pattern="email").delete()
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    first = client.get(f"/api/v1/replays/{job.pk}/letters").json()["items"][0]
    assert (first["message_id"], first["routing_key"]) == ("ledger-0", "key.ann")
