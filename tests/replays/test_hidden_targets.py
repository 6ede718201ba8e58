"""A replay that sends letters to a broker that a person may not see: what they may do with it, and what they read."""

from __future__ import annotations

import json

import pytest
from django.test import Client

from brokers.jobs.models import Job, JobState
from brokers.jobs.services import BusyError, create
from brokers.messages.replay import ledger
from brokers.messages.replay.ledger import Entry, LetterOutcome
from brokers.messages.replay.replay_job import source_of, start
from brokers.messages.replay.spec import REPLAY, Spec, Target, params_of
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Grant, Role, User
from tests.api.conftest import api_of
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db(transaction=True)
SECRETS = ("quagga", "vault", "hidden-vhost")


@pytest.fixture
def shop() -> Broker:
    return make_broker("shop")


@pytest.fixture
def otto(shop: Broker) -> User:
    """An operator of the letters' vhost, with every power there."""
    user = make_user("otto", (Role.OPERATOR, shop, "pr-shop"))
    Grant.objects.filter(user=user).update(may_look=True, may_replay=True, may_purge=True, may_close=True)
    return user


@pytest.fixture
def job(shop: Broker) -> Job:
    """An administrator's replay to another broker, which waits after its first letter."""
    target = Target("queue", queue="vault", vhost="hidden-vhost", broker_id=make_broker("quagga").pk)
    made = create(
        REPLAY,
        title="orders.dlq → vault in hidden-vhost on quagga",
        source=source_of(shop.pk, "pr-shop", "orders.dlq"),
        broker=shop,
        params=params_of(Spec(vhost="pr-shop", queue="orders.dlq", target=target, canary=1)),
        by_whom="admin",
    )
    ledger.write(made.pk, 0, [Entry(b"1", b"", b"vault", 9, False, None)], bytes([LetterOutcome.DOUBT]))
    Job.objects.filter(pk=made.pk).update(state=JobState.WAITING)
    made.refresh_from_db()
    return made


def names_nothing(text: str) -> bool:
    return not any(secret in text for secret in SECRETS)


def test_nobody_lets_letters_go_on_to_where_they_may_not_replay(job: Job, otto: User) -> None:
    api = api_of(otto)
    client = Client()
    client.force_login(otto)
    page = client.get(f"/replays/{job.pk}").content.decode()
    assert "Replay the rest" not in page
    assert 'name="rate"' not in page
    assert "Cancel…" in page
    for answer in (
        api.call("POST", f"/replays/{job.pk}/resume"),
        client.post(f"/replays/{job.pk}/steer", {"do": "resume", "rate": "5"}),
    ):
        assert answer.status_code == 403
        assert "on a broker or vhost that you can" in answer.content.decode()
        assert names_nothing(answer.content.decode())
    job.refresh_from_db()
    assert (job.state, job.params.get("rate")) == (JobState.WAITING, None)
    assert api.status(f"/replays/{job.pk}/cancel", "POST") == 200
    answer = api.call("POST", f"/replays/{job.pk}/settle", {"again": True})
    assert answer.status_code == 403
    assert names_nothing(answer.content.decode())
    assert "Send again" not in client.get(f"/replays/{job.pk}").content.decode()

    Grant.objects.create(user=otto, role=Role.ADMINISTRATOR, broker=Broker.objects.get(name="quagga"))
    assert "Send again" in client.get(f"/replays/{job.pk}").content.decode()


def test_nothing_names_the_place_to_who_may_not_see_it(job: Job, otto: User, shop: Broker) -> None:
    root, ann = make_user("root", Role.ADMINISTRATOR), make_user("ann", (Role.ADMINISTRATOR, shop))
    with pytest.raises(BusyError) as busy:
        start(shop, Spec(vhost="pr-shop", queue="orders.dlq"), "otto")
    assert names_nothing(busy.value.sentence)
    place = {"to": "vault in hidden-vhost on quagga", "to_broker_id": job.params["target"]["broker_id"]}
    for intent, sentence in (
        (place | {"to_vhost": "hidden-vhost"}, "quagga takes no messages."),
        # Written before 0.2.
        ({"to": "vault in hidden-vhost on quagga"}, "1 sent."),
        ({}, "orders.dlq → vault in hidden-vhost on quagga: waiting."),
    ):
        AuditEntry.objects.create(
            user=root,
            who="root",
            via="page",
            action="letters.replay",
            broker=shop,
            vhost="pr-shop",
            intent=intent,
            sentence=sentence,
            outcome="done",
        )
    Job.objects.filter(pk=job.pk).update(state=JobState.FAILED, sentence="quagga has no queue vault.")
    for user in (otto, ann):
        client = Client()
        client.force_login(user)
        for address in (
            f"/replays/{job.pk}",
            "/replays",
            "/settings/audit",
            f"/api/v1/replays/{job.pk}",
            f"/api/v1/replays/{job.pk}/letters",
            f"/api/v1/replays/{job.pk}/letters?format=csv",
        ):
            answer = client.get(address)
            text = b"".join(answer.streaming_content if answer.streaming else [answer.content]).decode()
            assert answer.status_code == 200
            assert names_nothing(text), address
    client.force_login(root)
    assert "vault in hidden-vhost on quagga" in client.get("/settings/audit").content.decode()
    [letter] = json.loads(client.get(f"/api/v1/replays/{job.pk}/letters").content)["items"]
    assert letter["routing_key"] == "vault"
