"""Letters in doubt that were counted as arrived: what a job that deletes them says where it was cut off itself."""

from __future__ import annotations

import pytest
from django.test import Client

from brokers.jobs.models import Job, JobState
from brokers.messages.replay import doubt_decisions, ledger
from brokers.messages.replay.ledger import Entry, LetterOutcome
from brokers.messages.replay.spec import REPLAY, Settles, Spec, Target, params_of
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db(transaction=True)


def ended(broker: Broker, target: Target, settles: Settles | None = None) -> Job:
    """Return a job that has ended with a letter in doubt."""
    spec = Spec(vhost="/", queue="dlq", target=target, settles=settles)
    job = Job.objects.create(kind=REPLAY, broker=broker, state=JobState.DONE, params=params_of(spec), created_ms=1)
    ledger.write(job.pk, 0, [Entry(b"1", b"orders", b"new", 9, False, None)], bytes([LetterOutcome.DOUBT]))
    return job


def test_a_deletion_never_sends_again() -> None:
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    broker = make_broker()
    for target, offers in ((Target(), True), (Target("nowhere"), False)):
        page = client.get(f"/replays/{ended(broker, target).pk}").content.decode()
        assert "1 message is in doubt." in page
        assert ("Mark as delivered…" in page) == offers
        assert ("Test batch" in page) == offers
        assert ("Send again" in page) == offers
    job = Job.objects.latest("pk")
    answer = client.post(f"/replays/{job.pk}/settle", {"do": "again", "all": "1"}, follow=True)
    assert "This job has no target" in answer.content.decode()
    assert Job.objects.latest("pk") == job


def test_a_letter_whose_deletion_is_in_doubt_was_not_sent_again() -> None:
    broker = make_broker()
    replay = ended(broker, Target())
    doubt_decisions.finish(ended(broker, Target("nowhere"), Settles(replay.pk, ((0, 0),))))
    assert ledger.counts(replay.pk) == {LetterOutcome.ARRIVED: 1}


def test_the_list_follows_the_scope() -> None:
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    broker, other = make_broker(), make_broker("other")
    link = f'href="/replays/{ended(broker, Target()).pk}"'
    for url, is_listed in (
        ("/replays", True),
        (f"/brokers/{broker.pk}/replays?vhost=/", True),
        (f"/brokers/{broker.pk}/replays?vhost=shop", False),
        (f"/brokers/{other.pk}/replays", False),
    ):
        assert (link in client.get(url).content.decode()) == is_listed, url
