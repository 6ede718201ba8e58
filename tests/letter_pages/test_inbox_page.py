"""The inbox: who sees its letters, and what becomes of them."""

from __future__ import annotations

import re
from urllib.parse import urlencode

from django.test import Client

from brokers.messages import inbox
from brokers.messages.models import InboxLetter, Place
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.letter_pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.letters import Shop
from tests.support.pages import Page

DELETE = "Delete archived messages"


def address(broker: Broker, vhost: str, **more: str) -> str:
    return f"/brokers/{broker.pk}/archive?{urlencode({'vhost': vhost, 'name': 'dead', **more})}"


def kept(here: Broker, vhost: str) -> Client:
    inbox.take(here, vhost, "dead", 9, "a")
    return client_of(make_user("a", Role.ADMINISTRATOR))


def fields(client: Client, url: str, **more: str) -> dict[str, str]:
    """Return what the page's forms send."""
    page = client.get(url).content.decode()
    return {name: re.findall(f'name="{name}" value="([0-9]+)"', page)[0] for name in ("last", "shown")} | more


def test_it_lists_queues_and_finds_letters_by_text(here: Broker, vhost: str, shop: Shop) -> None:
    client = kept(here, vhost)
    for scope in ("/archive", f"/brokers/{here.pk}/archive?vhost={vhost}"):
        assert "9 messages from 1 queue." in client.get(scope).content.decode()
    assert client.get(f"/brokers/{here.pk}/inbox?vhost=v")["Location"] == f"/brokers/{here.pk}/archive?vhost=v"
    assert "No archived messages" in client.get("/archive?vhost=other").content.decode()
    page = client.get(address(here, vhost, text="CardRefused")).content.decode()
    assert "Replay 3…" in page
    assert "ProviderTimeout" not in page
    assert "No message contains this text" in client.get(address(here, vhost, text="nowhere")).content.decode()


def confirmed(question: Page) -> dict[str, str]:
    return question.fields(DELETE) | {"typed": "dead"}


def test_letters_are_discarded_only_with_the_name_typed(here: Broker, vhost: str, shop: Shop) -> None:
    client = kept(here, vhost)
    url, some = address(here, vhost), address(here, vhost, text="CardRefused")
    wrong = Page(client.get(url)).press("Delete 9…").press(DELETE, typed="other")
    assert (wrong.status, inbox.letters_of(here, vhost, "dead").count()) == (422, 9)
    assert (
        "Deleted 3 messages from the archive."
        in client.post(some, confirmed(Page(client.get(some)).press("Delete 3…")), follow=True).content.decode()
    )
    assert inbox.letters_of(here, vhost, "dead").count() == 6
    assert AuditEntry.objects.filter(action="letters.discard", outcome="done").exists()


def test_letters_can_be_put_back(here: Broker, vhost: str, shop: Shop) -> None:
    client = kept(here, vhost)
    url = address(here, vhost)
    answer = client.post(url, fields(client, url, do="back"), follow=True)
    assert "Put 9 messages back in dead." in answer.content.decode()
    shop.wait("dead", 9)


def test_only_letters_that_the_page_counted_leave(here: Broker, vhost: str, shop: Shop) -> None:
    client, url = kept(here, vhost), address(here, vhost)
    opened = fields(client, url)
    shop.die([b"new", b"newer"])
    inbox.take(here, vhost, "dead", 2, "b")
    InboxLetter.objects.filter(pk=opened["last"]).update(place=Place.LEAVING)
    stale = confirmed(Page(client.get(url)).press("Delete 10…"))
    back = fields(client, url, do="back")
    # One that was being sent comes back.
    InboxLetter.objects.filter(pk=opened["last"]).update(place=Place.HERE)
    for sent, error in (
        (stale, "only 10 were confirmed"),
        (back, "The archive has changed since you opened this page."),
    ):
        refused = client.post(url, sent)
        assert (refused.status_code, inbox.letters_of(here, vhost, "dead").count()) == (422, 11)
        assert error in refused.content.decode()
    answer = client.post(url, confirmed(Page(client.post(url, opened | {"do": "discard"}))), follow=True)
    assert "Deleted 9 messages from the archive." in answer.content.decode()
    assert [bytes(one.body) for one in inbox.letters_of(here, vhost, "dead")] == [b"new", b"newer"]


def test_who_may_not_look_sees_only_how_many_there_are(here: Broker, vhost: str, shop: Shop) -> None:
    kept(here, vhost)
    client = client_of(make_user("v", Role.OPERATOR))
    assert "9 messages" in client.get("/archive").content.decode()
    assert client.get(address(here, vhost)).status_code == 403
    letter = inbox.letters_of(here, vhost, "dead")[0]
    assert client.get(f"/archive/messages/{letter.pk}").status_code == 403
    assert client_of(make_user("n")).get(address(here, vhost)).status_code == 404
