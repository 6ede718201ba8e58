"""Tests for finding, viewing, moving and deleting safety copies, on the pages, in the API and with the command."""

import io
import json

import pytest
from django.core.management import CommandError, call_command

from brokers.jobs.models import Job
from brokers.messages.content.models import MaskingRule
from brokers.messages.index.upkeep import list_archives
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store import safety_copies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.actions.archive import count_archived_messages_per_queue
from tests.brokers.messages.test_messages_api import Call, call
from tests.messages.pages.test_archive_page import build_search_url, build_url
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, enqueue_replay, run_job_inline
from tests.support.warren.pages import Page

pytestmark = pytest.mark.gate

__all__ = ["call"]

BODIES = [b'{"order": 1, "password": "hunter2"}', b'{"order": 2}']


def keep_copies(here: Broker, vhost: str, job: Job | None = None) -> None:
    copies = [(Delivery(1, True, b"", b"dead", b"\0\0", body), safety_copies.REDELIVERED) for body in BODIES]
    safety_copies.store_safety_copies(here, vhost, "dead", copies, "ada", job)


def replay_archive(here: Broker, vhost: str) -> Job:
    return run_job_inline(enqueue_replay(here, vhost, from_archive=True, target=Target("queue", queue="work")))


@pytest.mark.slow
def test_copies_are_replayed_only_after_they_are_moved(here: Broker, vhost: str, shop: Shop) -> None:
    MaskingRule.objects.create(kind="field", pattern="password")
    keep_copies(here, vhost)
    job = replay_archive(here, vhost)
    assert (shop.count("work"), list_archives()) == (0, [])
    keep_copies(here, vhost, job)
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    assert f"{safety_copies.REDELIVERED} View job {job.pk}" in Page.open(client, "/archive").text
    assert "Not included: 4 archived messages" in Page.open(client, build_url(here, vhost)).text

    page = Page.open(client, f"/brokers/{here.pk}/archive/copies?vhost={vhost}&name=dead&replay={job.pk}")
    assert "1 value masked" in page.text
    assert "hunter2" not in page.text
    assert "2 messages from 1 queue are waiting" in page.follow("Allow replay…").press("Allow replay").text
    assert "Replay 2…" in Page.open(client, build_search_url(here, vhost, text="order")).text
    replay_archive(here, vhost)
    assert shop.bodies("work") == BODIES
    assert safety_copies.get_safety_copies().count() == 2
    assert {"letters.view_copies", "letters.move_copies"} <= set(AuditEntry.objects.values_list("action", flat=True))


def test_only_confirmed_copies_are_deleted(here: Broker, vhost: str) -> None:
    keep_copies(here, vhost)
    page = Page.open(client_of(make_user("a", Role.ADMINISTRATOR)), "/archive").follow("dead")
    keep_copies(here, vhost)
    assert page.follow("Delete…").press("Delete archived messages", typed="other").status == 422
    assert [loss.messages for loss in count_archived_messages_per_queue(here)] == [4]
    page.follow("Delete…").press("Delete archived messages", typed="dead")
    assert list(ArchivedMessage.objects.values_list("place", flat=True)) == [Place.COPY] * 2


def test_api_keeps_copies_apart(here: Broker, vhost: str, call: Call) -> None:
    keep_copies(here, vhost)
    viewer = make_user("viewer", Role.VIEWER)
    listing = "/inbox?vhost=VHOST&queue=dead"
    everything = {"vhost": vhost, "queue": "dead", "ids": None}
    copies = everything | {"safety_copies": True}
    assert call("GET", listing)[1]["items"] == []
    assert call("POST", "/inbox/discard", everything) == (200, {"deleted": 0, "replay_id": None})
    assert call("GET", f"{listing}&safety_copies=true", user=viewer)[0] == 403
    assert call("POST", "/inbox/move-copies", everything, viewer)[0] == 403
    assert call("POST", "/inbox/discard", copies, viewer)[0] == 403
    assert call("POST", "/inbox/discard", copies)[0] == 409

    first, _ = call("GET", f"{listing}&safety_copies=true")[1]["items"]
    assert call("GET", f"/inbox/{first['id']}")[1]["safety_copy"]
    assert call("POST", "/inbox/move-copies", everything | {"ids": [first["id"]]}) == (200, {"moved": 1})
    assert call("POST", "/inbox/discard", copies | {"expected_messages": 1}) == (200, {"deleted": 1, "replay_id": None})
    assert ArchivedMessage.objects.get().pk == first["id"]


def test_command_prints_moves_and_deletes_copies(here: Broker, vhost: str) -> None:
    def run(*flags: str) -> list[dict[str, object]]:
        output = io.StringIO()
        call_command("messages", "copies", "shop", vhost, "dead", *flags, stdout=output)
        return [json.loads(line) for line in output.getvalue().splitlines()]

    job = enqueue_replay(here, vhost)
    keep_copies(here, vhost)
    keep_copies(here, vhost, job)
    assert [line["replay_id"] for line in run("--masked")] == [None, None, job.pk, job.pk]
    with pytest.raises(CommandError, match="at most 2 were expected"):
        run("--delete", "2")
    assert run("--move", "--replay", str(job.pk)) == [{"moved": 2}]
    assert run("--delete", "2") == [{"deleted": 2}]
    assert archiving.get_archived_messages(here, vhost, "dead").count() == 2
