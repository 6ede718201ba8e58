"""Tests for which details of a replay a vhost-scoped user can see."""

import pytest

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.spec import REPLAY
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.messages.queries.replays.visible_replays import get_visible_replay
from tests.support.builders import make_broker, make_user


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("said", "told"),
    [
        ("10.0.0.7:5672 is out of reach: it was closed.", "The broker is out of reach: it was closed."),
        ("rabbit-1.shop:5671: no queue 'a:1'.", "The broker: no queue 'a:1'."),
        ("[::1]:5672 did not answer within 10 s.", "The broker did not answer within 10 s."),
        ("The queue is gone.", "The queue is gone."),
    ],
)
def test_node_addresses_are_hidden_from_vhost_users(said: str, told: str) -> None:
    broker = make_broker("shop")
    job = Job.objects.create(
        kind=REPLAY,
        broker=broker,
        state=JobState.FAILED,
        params={"kind": "replay", "vhost": "a", "queue": "dlq"},
        detail=said,
        created_ms=1,
    )
    for person, detail in (
        (make_user("root", Role.ADMINISTRATOR), said),
        (make_user("milo", (Role.OPERATOR, broker, "a")), told),
    ):
        replay = get_visible_replay(load_rights(person), job.pk)
        assert replay is not None
        assert replay.status_message == detail
