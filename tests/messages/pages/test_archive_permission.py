"""Archiving on request empties a queue, so it requires the replay permission."""

import pytest

from brokers.messages.files.spool import Spool
from brokers.messages.models import ArchivedMessage
from dashboard.accounts.audit import ActionSource, Actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import Permission
from dashboard.accounts.rights import load_rights
from dashboard.messages.actions.messages import export_queue_messages
from tests.messages.content.conftest import make_api_caller
from tests.messages.content.test_planted_secret import make_operator
from tests.support.waiting import wait_until
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.gate


def test_peek_permission_alone_archives_nothing(here, vhost, shop):
    user = make_operator("omar", here, Permission.PEEK)
    take = f"/brokers/{here.pk}/queues/{vhost}/dead/messages/take"
    assert make_api_caller(user)("POST", take, {"count": 9}).status_code == 403
    page = f"/brokers/{here.pk}/queue/messages?vhost={vhost}&name=dead"
    assert 'value="take" disabled' in signed_in(user).get(page).text
    for count in (9, 5000):
        assert signed_in(user).post(page, {"do": "take", "count": count}).status_code == 403
    actor = Actor(load_rights(user), ActionSource.API, "omar")
    for option in ("archive", "archive_if_needed"):
        with Spool() as spool, pytest.raises(RefusedError):
            export_queue_messages(actor, here, vhost, "dead", 9, spool, **{option: True})
    assert shop.count("dead") == 9

    trusted = make_operator("ines", here, Permission.PEEK, Permission.REPLAY)
    assert len(make_api_caller(trusted)("POST", take, {"count": 9}).json()["ids"]) == 9
    assert shop.count("dead") == 0


def test_peek_saves_a_message_at_its_limit_without_the_replay_permission(here, vhost, shop):
    shop.channel.queue_declare("jobs", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 0})
    shop.channel.basic_publish("", "jobs", b"last try")
    call = make_api_caller(make_operator("omar", here, Permission.PEEK))
    response = call("GET", f"/brokers/{here.pk}/queues/{vhost}/jobs/messages")
    assert [message["body"] for message in response.json()["messages"]] == ["last try"], response.text
    # Whether the requeue could destroy it depends on RabbitMQ's version.
    wait_until(lambda: ArchivedMessage.objects.exists() or shop.count("jobs"), 20, "the message is kept")
