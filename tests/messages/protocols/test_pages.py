"""What a user sees of AMQP 1.0 messages, and is asked about them."""

import pytest

from brokers.messages.files.spool import Spool
from brokers.messages.jobs.archive.archiving import archive_messages
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.peek.peeking import peek_queue
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.actions.messages import export_queue_messages
from tests.messages.auto_scans.site import poll_now
from tests.support.builders import make_user
from tests.support.messages.amqp10 import NULL, UUID, build_message, symbol, text, timestamp
from tests.support.messages.dead_letters import replay
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.amqp10]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_peek_shows_the_fields_and_a_replay_keeps_them(shop):
    fields = {"tenant": UUID, "password": text("hunter2-secret"), "due": timestamp(1_700_000_000_123)}
    shop.app.publish([build_message("a", properties=[NULL, NULL, NULL, text("ParcelLost")], application=fields)])
    first = shop.receive("1.0", "work", 1, reject=True)
    shop.wait("dead", 1)
    poll_now(shop.row.pk)
    client = signed_in(make_user("maya", Role.ADMINISTRATOR))
    url = f"/brokers/{shop.row.pk}/queue/messages?vhost={shop.vhost}&name=dead"
    page = read_html(client.post(url, {"do": "look", "count": "10"}))
    for shown in ("<code>subject</code>", "ParcelLost", "uuid in application-properties", "22:13:20.123"):
        assert shown in page
    assert "hunter2" not in page
    shop.run()
    assert shop.receive("1.0", "work", 1) == first


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_messages_stay_until_the_protocol_is_chosen_if_comparing_is_refused(shop):
    shop.app.publish([build_message("a", application={"kind": symbol("order")})])
    first = shop.receive("1.0", "work", 1, reject=True)
    shop.wait("dead", 1)
    permissions = {"configure": "^(work|dead)$", "write": ".*", "read": ".*"}
    shop.broker.api("PUT", f"permissions/{shop.vhost}/{shop.broker.username}", permissions)
    assert len(peek_queue(shop.row, shop.vhost, "dead", 10).messages) == 1
    job = replay(shop.row, shop.vhost, target=Target("own_queue"))
    assert (job.counts["sent"], job.counts["held"]) == (0, 1)
    archived = archive_messages(shop.row, shop.vhost, "dead", 10, "maya")
    assert (archived.ids, "Choose the queue’s protocol" in archived.fewer) == ([], True)

    with Spool() as spool, pytest.raises(ActionRefusedError, match="Message protocol"):
        export_queue_messages(get_command_line_actor(), shop.row, shop.vhost, "dead", 10, spool)
    # After a poll, Warren can know the consumer.
    scan_queue(shop.row, shop.vhost)

    poll_now(shop.row.pk)
    client = signed_in(make_user("maya", Role.ADMINISTRATOR))
    query = f"?vhost={shop.vhost}&name=dead"
    assert "leaves some messages" in read_html(client.get(f"/brokers/{shop.row.pk}/queue/messages{query}"))
    export = client.get(f"/brokers/{shop.row.pk}/dead-letters/export{query}&download")
    assert (export.status_code, "Message protocol" in read_html(export)) == (409, True)
    assert client.post(f"/brokers/{shop.row.pk}/queue/protocol{query}", {"protocol": "1.0"}).status_code == 302
    assert AuditEntry.objects.filter(action="letters.set_protocol").count() == 1
    shop.run()
    assert shop.receive("1.0", "work", 1) == first
