"""Tests for interrupted jobs that delete messages in doubt, and for the scope of the replay list."""

import pytest
from django.test import Client

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger import doubt_decisions, ledger
from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.ledger.spec import (
    REPLAY,
    DeleteSpec,
    ReplaySpec,
    ResolveSpec,
    Spec,
    UnconfirmedMessages,
    serialize_replay_spec,
)
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)


def create_ended_job(broker: Broker, spec: Spec) -> Job:
    """Return a finished job with one message in doubt."""
    job = Job.objects.create(
        kind=REPLAY, broker=broker, state=JobState.DONE, params=serialize_replay_spec(spec), created_ms=1
    )
    ledger.log_message_batch(job.pk, 0, [Entry(b"1", b"orders", b"new", 9, False, None)], bytes([MessageOutcome.DOUBT]))
    return job


def test_deletion_job_does_not_offer_to_resend_messages() -> None:
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    broker = make_broker()
    for kind, offers in ((ReplaySpec, True), (DeleteSpec, False)):
        page = read_html(client.get(f"/replays/{create_ended_job(broker, kind('/', 'dlq')).pk}"))
        assert "1 message in doubt" in page
        assert ("Mark 1 as delivered…" in page) == offers
        assert ("Send 1 again" in page) == offers
    job = Job.objects.latest("pk")
    answer = client.post(f"/replays/{job.pk}/settle", {"do": "again", "all": "1"}, follow=True)
    assert "This job has no target" in read_html(answer)
    assert Job.objects.latest("pk") == job


def test_message_counts_as_delivered_even_if_its_deletion_is_interrupted() -> None:
    broker = make_broker()
    replay = create_ended_job(broker, ReplaySpec("/", "dlq"))
    doubt_decisions.copy_outcomes_to_original_replay(
        create_ended_job(broker, ResolveSpec("/", "dlq", settles=UnconfirmedMessages(replay.pk, ((0, 0),))))
    )
    assert ledger.count_outcomes(replay.pk) == {MessageOutcome.ARRIVED: 1}


def test_replay_list_is_filtered_by_broker_and_vhost() -> None:
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    broker, other = make_broker(), make_broker("other")
    link = f'href="/replays/{create_ended_job(broker, ReplaySpec("/", "dlq")).pk}"'
    for url, is_listed in (
        ("/replays", True),
        (f"/brokers/{broker.pk}/replays?vhost=/", True),
        (f"/brokers/{broker.pk}/replays?vhost=shop", False),
        (f"/brokers/{other.pk}/replays", False),
    ):
        assert (link in read_html(client.get(url))) == is_listed, url
