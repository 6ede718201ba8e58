"""Tests for the page of a single dead-letter queue."""

import re
from dataclasses import replace
from urllib.parse import urlencode

import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.jobs import services as jobs
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.models import ArchivedMessage, QueueHold
from brokers.messages.reading.queues import facts
from brokers.messages.reading.read_decision import plan_peek
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from tests.messages.pages.conftest import register_queue
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop
from tests.support.warren.pages import Page, read_html

pytestmark = pytest.mark.gate


def client_of(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


def build_queue_url(broker: Broker, vhost: str, name: str = "dead") -> str:
    return f"/brokers/{broker.pk}/dead-letters/queue?{urlencode({'vhost': vhost, 'name': name})}"


def test_opening_the_page_reads_no_messages(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.basic_publish("", "dead", b"published to it")
    page = read_html(client_of(make_user("a", Role.ADMINISTRATOR)).get(build_queue_url(here, vhost)))
    assert "10 messages" in page
    assert "Peeking sets the “redelivered” flag and leaves the messages in the queue." in page
    assert "Peek at 10 messages" in page
    assert "ProviderTimeout" not in page
    assert not shop.take("dead")[-1][0].redelivered


def test_queue_is_not_shown_as_empty_while_it_is_being_read(here: Broker, vhost: str, shop: Shop) -> None:
    QueueHold.objects.create(
        broker=here, vhost=vhost, queue="dead", claim="a", claimed_until_ms=now_ms() + 9999, read=7
    )
    shop.take("dead")
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = read_html(client.get(build_queue_url(here, vhost)))
    assert "Warren is reading this queue" in page
    assert "This queue is empty." not in page
    told = client.get(build_queue_url(here, vhost).replace("/dead-letters/queue?", "/queue/reading?") + "&of=9")
    assert read_html(told) == "7 of 9 read"


def test_page_lists_leftover_temporary_objects(here: Broker, vhost: str, shop: Shop) -> None:
    left = {"policy": "warren-look-a", "safety_queue": "warren.safety.a", "guard_problem": "It refuses this."}
    QueueHold.objects.create(broker=here, vhost=vhost, queue="dead", **left)
    page = read_html(client_of(make_user("a", Role.ADMINISTRATOR)).get(build_queue_url(here, vhost)))
    assert "could not remove the policy warren-look-a and the queue warren.safety.a" in page
    assert "It refuses this." in page


def test_peek_shows_messages_and_requeues_them(here: Broker, vhost: str, shop: Shop) -> None:
    answer = client_of(make_user("a", Role.ADMINISTRATOR)).post(
        build_queue_url(here, vhost), {"do": "look", "count": "500"}
    )
    page = read_html(answer)
    assert answer.status_code == 200
    assert "ProviderTimeout: no answer for order …" in page
    assert "CardRefused" in page
    assert '<span class="s">&quot;&lt;b&gt;&amp;&quot;</span>' in page
    assert "<b>&" not in page
    assert page.count('class="card card--flush message-card"') == 9
    ids = re.findall(r'\sid="([^"]+)"', page)
    assert len(ids) == len(set(ids))
    assert shop.count("dead") == 9
    entry = AuditEntry.objects.get(action="letters.look")
    assert (entry.outcome, entry.subject) == ("done", "dead")


def test_peek_filters_by_text(here: Broker, vhost: str, shop: Shop) -> None:
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = read_html(client.post(build_queue_url(here, vhost), {"do": "look", "text": "order 4"}))
    assert page.count('class="card card--flush message-card"') == 1
    assert "Message 5 of 9" in page
    archived = client.post(build_queue_url(here, vhost), {"do": "take", "text": "order 4"})
    assert "whatever they contain. Clear the text filter first." in read_html(archived)
    assert shop.count("dead") == 9
    nothing = read_html(client.post(build_queue_url(here, vhost), {"do": "look", "text": "order 77"}))
    assert "Searched 9 messages for “order 77”." in nothing


def test_peek_paginates_after_100_messages(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.queue_declare("many", durable=True)
    for number in range(130):
        shop.channel.basic_publish("", "many", b"message %d" % number)
    register_queue(here, vhost, "many", dead=False)
    client, place = client_of(make_user("a", Role.ADMINISTRATOR)), build_queue_url(here, vhost, "many")
    first = read_html(client.post(place, {"do": "look"}))
    assert (first.count("message 99</pre>"), first.count("message 100</pre>")) == (1, 0)
    assert re.findall(r'name="skip" value="(\d+)"[^>]*>(\w+ 100)<', first) == [("100", "Next 100")]
    second = read_html(client.post(place, {"do": "look", "skip": "100"}))
    assert (second.count("message 99</pre>"), second.count("message 129</pre>")) == (0, 1)
    assert re.findall(r'name="skip" value="(\d+)"[^>]*>(\w+ 100)<', second) == [("0", "Previous 100")]
    assert "101 to 130 of 130" in second


def test_archiving_moves_messages_and_shows_the_count(here: Broker, vhost: str, shop: Shop) -> None:
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = read_html(client.post(build_queue_url(here, vhost), {"do": "take", "count": "4"}, follow=True))
    assert "Archived 4 messages." in page
    assert "Put back 4…" in page
    assert ArchivedMessage.objects.count() == 4
    assert shop.count("dead") == 5


def test_peeking_requires_the_peek_permission(here: Broker, vhost: str, shop: Shop) -> None:
    client = client_of(make_user("o", Role.OPERATOR))
    page = read_html(client.get(build_queue_url(here, vhost)))
    assert "9 messages" in page
    assert "Peeking sets the “redelivered” flag" in page
    assert "Peeking at messages on vhost" in page
    assert client.post(build_queue_url(here, vhost), {"do": "look"}).status_code == 403
    assert client.post(build_queue_url(here, vhost), {"do": "take"}).status_code == 403
    assert shop.count("dead") == 9


def test_pending_replay_prevents_purging_and_archiving(here: Broker, vhost: str, shop: Shop) -> None:
    job = jobs.create_job("replay", title="dead", source=build_queue_lock_key(here.pk, vhost, "dead"), broker=here)
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    purge = Page.open(client, f"/brokers/{here.pk}/operations/queue.purge", vhost=vhost, name="dead")
    for answer in (
        purge.press("Purge dead", typed="dead").text,
        read_html(client.post(build_queue_url(here, vhost), {"do": "take"})),
    ):
        assert f"Replay {job.pk} is still using this queue." in answer
    assert shop.count("dead") == 9


def test_empty_selection_replays_nothing(here: Broker, vhost: str, shop: Shop) -> None:
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    answer = client.get(
        f"/brokers/{here.pk}/dead-letters/replay", {"vhost": vhost, "name": "dead", "ticked": "1"}, follow=True
    )
    assert "Nothing was selected." in read_html(answer)


def test_large_message_is_fetched_again_for_download(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.basic_publish("", "dead", b"x" * 100_000)
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = read_html(client.post(build_queue_url(here, vhost), {"do": "look"}))
    (which,) = set(re.findall(r'name="letter" value="(10-\w+)"', page))
    download = client.post(build_queue_url(here, vhost).replace("/queue?", "/letter?"), {"letter": which})
    assert download.json()["body"] == "x" * 100_000


def test_messages_in_an_ordinary_queue_are_not_grouped(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.queue_declare("letters.out", durable=True)
    shop.channel.basic_publish("", "letters.out", b'{"order": 7,\n "paid": true}')
    register_queue(here, vhost, "letters.out", dead=False)
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    place = f"/brokers/{here.pk}/queue/messages?{urlencode({'vhost': vhost, 'name': 'letters.out'})}"
    before = read_html(client.get(place))
    assert "Warren reads the only message from letters.out" in before
    # A queue in use must not offer an archive button next to the peek button.
    assert 'value="take"' not in before
    page = read_html(client.post(place, {"do": "peek_if_safe"}))
    assert "Message 1 of 1" in page
    assert "{ &quot;order&quot;: 7, &quot;paid&quot;: true }" in page
    assert "Failure groups" not in page
    chosen = urlencode({"vhost": vhost, "name": "letters.out", "to": "queue"})
    assert "Move messages from" in read_html(
        client.get(f"/brokers/{here.pk}/dead-letters/replay?{chosen}", follow=True)
    )


def test_page_warns_about_the_delivery_limit_before_peeking(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.queue_declare("limited", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 3})
    shop.channel.basic_publish("", "limited", b"only once")
    register_queue(here, vhost, "limited", "quorum", dead=False)
    answer = client_of(make_user("a", Role.ADMINISTRATOR)).post(
        build_queue_url(here, vhost, "limited"), {"do": "peek_if_safe"}
    )
    assert 'id="plan"' in read_html(answer)
    assert not AuditEntry.objects.filter(action="letters.look").exists()
    assert not shop.take("limited")[0][0].redelivered


def test_consumer_count_is_read_live_from_the_broker(
    here: Broker, vhost: str, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a peek, the management API still counts Warren's own consumer."""
    read_queue = facts.fetch_queue_info

    def lagging(broker: Broker, vhost: str, queue: str, max_count: int) -> facts.QueueInfo:
        info = read_queue(broker, vhost, queue, max_count)
        return replace(info, facts=replace(info.facts, consumers=1))

    monkeypatch.setattr(facts, "fetch_queue_info", lagging)
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    assert "The queue has consumers" not in read_html(client.get(build_queue_url(here, vhost)))
    assert plan_peek(here, vhost, "dead", 9)[0].consumers == 0
    shop.channel.basic_qos(prefetch_count=1)
    shop.channel.basic_consume("dead", lambda *_: None)
    assert "The queue has consumers" in read_html(client.get(build_queue_url(here, vhost)))


def test_a_stream_is_read_from_an_offset(here: Broker, vhost: str, shop: Shop) -> None:
    shop.channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    for number in range(20):
        shop.channel.basic_publish("", "log", b"line %d" % number)
    register_queue(here, vhost, "log", "stream")
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = read_html(client.post(build_queue_url(here, vhost, "log"), {"do": "look", "from": "17"}))
    assert "at offset 17 of the stream" in page
    assert "line 19" in page
    assert "line 16" not in page
    wrong = client.post(build_queue_url(here, vhost, "log"), {"do": "look", "from": "someday"})
    assert wrong.status_code == 422
    assert "Enter an offset" in read_html(wrong)


@pytest.mark.django_db
def test_unknown_queue_returns_404(admin_user: User) -> None:
    assert client_of(admin_user).get("/brokers/1/dead-letters/queue?vhost=/&name=x").status_code == 404
