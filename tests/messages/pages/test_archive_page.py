"""Tests for the archive page: searching, deleting, putting back and permissions."""

from urllib.parse import urlencode

import pytest
from django.test import Client
from django.urls import reverse

from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage, Place
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import Shop, run_job_inline
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page, read_html

pytestmark = pytest.mark.gate

DELETE = "Delete archived messages"


def build_url(broker: Broker, vhost: str) -> str:
    return f"/brokers/{broker.pk}/archive?{urlencode({'vhost': vhost, 'name': 'dead'})}"


def build_search_url(broker: Broker, vhost: str, text: str) -> str:
    query = {"vhost": vhost, "name": "dead", "archived": "1", "text": text}
    return reverse("pages:scan_messages", args=[broker.pk], query=query)


def archive_and_sign_in(here: Broker, vhost: str) -> Client:
    archiving.archive_messages(here, vhost, "dead", 9, "a")
    return client_of(make_user("a", Role.ADMINISTRATOR))


def test_archive_lists_queues_and_searches_messages(here: Broker, vhost: str, shop: Shop) -> None:
    client = archive_and_sign_in(here, vhost)
    for scope in ("/archive", f"/brokers/{here.pk}/archive?vhost={vhost}"):
        assert "9 messages from 1 queue are waiting for a replay." in read_html(client.get(scope))
    assert "The archive is empty" in read_html(client.get("/archive?vhost=other"))
    page = read_html(client.get(build_search_url(here, vhost, text="CardRefused"), follow=True))
    assert "Replay 3…" in page
    assert "ProviderTimeout" not in page
    assert "No matching messages" in Page.open(client, build_search_url(here, vhost, text="nowhere")).text


def test_deleting_requires_typing_the_queue_name(here: Broker, vhost: str, shop: Shop) -> None:
    page = Page.open(archive_and_sign_in(here, vhost), build_url(here, vhost))
    wrong = page.follow("Delete 9…").press(DELETE, typed="other")
    assert (wrong.status, archiving.get_archived_messages(here, vhost, "dead").count()) == (422, 9)
    group = page.follow("CardRefused: card … is not valid").follow("Delete 3…").press(DELETE, typed="dead")
    assert "3 deleted" in group.text
    assert archiving.get_archived_messages(here, vhost, "dead").count() == 6
    assert AuditEntry.objects.filter(action="letters.discard", outcome="done").exists()


def test_archived_messages_can_be_returned_to_their_queue(here: Broker, vhost: str, shop: Shop) -> None:
    page = Page.open(archive_and_sign_in(here, vhost), build_url(here, vhost))
    page.follow("Put back 9…").press("Put back")
    run_job_inline(Job.objects.get(kind="replay"))
    assert "No archived messages are left" in Page.open(page.client, page.address).text
    shop.wait("dead", 9)
    assert scan_queue(here, vhost).groups.count() == here.failure_groups.count() == 2
    assert "3 put back" in page.follow("CardRefused: card … is not valid").text


def test_actions_ignore_messages_archived_after_the_page_loaded(here: Broker, vhost: str, shop: Shop) -> None:
    client, url = archive_and_sign_in(here, vhost), build_url(here, vhost)
    opened, last = Page.open(client, url), ArchivedMessage.objects.latest("pk").pk
    shop.dead_letter([b"new", b"newer"])
    archiving.archive_messages(here, vhost, "dead", 2, "b")
    ArchivedMessage.objects.filter(pk=last).update(place=Place.LEAVING)
    delete, back = (Page.open(client, url).follow(link) for link in ("Delete 11…", "Put back 11…"))
    # A message that was being sent returns to the archive.
    ArchivedMessage.objects.filter(pk=last).update(place=Place.HERE)
    assert "only 10 were confirmed" in delete.press(DELETE, typed="dead").text
    assert "The archive has changed since you opened this page." in back.press("Put back").text
    assert archiving.get_archived_messages(here, vhost, "dead").count() == 11
    opened.follow("Delete 9…").press(DELETE, typed="dead")
    assert [read_body(one) for one in archiving.get_archived_messages(here, vhost, "dead")] == [b"new", b"newer"]


def test_user_without_peek_permission_sees_only_counts(here: Broker, vhost: str, shop: Shop) -> None:
    archive_and_sign_in(here, vhost)
    client = client_of(make_user("v", Role.OPERATOR))
    assert "9 messages" in read_html(client.get("/archive"))
    assert client.get(build_url(here, vhost)).status_code == 403
    message = archiving.get_archived_messages(here, vhost, "dead")[0]
    assert client.get(f"/archive/messages/{message.pk}").status_code == 403
    assert client_of(make_user("n")).get(build_url(here, vhost)).status_code == 404
