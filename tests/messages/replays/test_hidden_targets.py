"""Tests for replays whose target broker is hidden from the user."""

import json

import pytest
from django.test import Client

from brokers.jobs.models import Job, JobState
from brokers.jobs.services import BusyError, create_job
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.ledger.replay_job import build_queue_lock_key, start_replay
from brokers.messages.ledger.spec import REPLAY, ReplaySpec, Target, serialize_replay_spec
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Grant, Role, User
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)
SECRETS = ("quagga", "vault", "hidden-vhost")


@pytest.fixture
def shop() -> Broker:
    return make_broker("shop")


@pytest.fixture
def otto(shop: Broker) -> User:
    """An operator with every permission on the source vhost."""
    user = make_user("otto", (Role.OPERATOR, shop, "pr-shop"))
    Grant.objects.filter(user=user).update(may_peek=True, may_replay=True, may_purge=True, may_close=True)
    return user


@pytest.fixture
def job(shop: Broker) -> Job:
    """An administrator's replay to another broker, waiting after its first message."""
    target = Target("queue", queue="vault", vhost="hidden-vhost", broker_id=make_broker("quagga").pk)
    made = create_job(
        REPLAY,
        title="orders.dlq → vault in hidden-vhost on quagga",
        source=build_queue_lock_key(shop.pk, "pr-shop", "orders.dlq"),
        broker=shop,
        params=serialize_replay_spec(ReplaySpec(vhost="pr-shop", queue="orders.dlq", target=target, canary=1)),
        by_whom="admin",
    )
    ledger.log_message_batch(made.pk, 0, [Entry(b"1", b"", b"vault", 9, False, None)], bytes([MessageOutcome.DOUBT]))
    Job.objects.filter(pk=made.pk).update(state=JobState.WAITING)
    made.refresh_from_db()
    return made


def has_no_secrets(text: str) -> bool:
    return not any(secret in text for secret in SECRETS)


def test_resuming_requires_permission_on_the_target(job: Job, otto: User) -> None:
    api = make_api_client(otto)
    client = Client()
    client.force_login(otto)
    page = read_html(client.get(f"/replays/{job.pk}"))
    assert "Replay the rest" not in page
    assert 'name="rate"' not in page
    assert "Cancel…" in page
    for answer in (
        api.call("POST", f"/replays/{job.pk}/resume"),
        client.post(f"/replays/{job.pk}/steer", {"do": "resume", "rate": "5"}),
    ):
        assert answer.status_code == 403
        assert "on a broker or vhost that you can" in read_html(answer)
        assert has_no_secrets(read_html(answer))
    job.refresh_from_db()
    assert (job.state, job.params.get("rate")) == (JobState.WAITING, None)
    assert api.status(f"/replays/{job.pk}/cancel", "POST") == 200
    answer = api.call("POST", f"/replays/{job.pk}/settle", {"again": True})
    assert answer.status_code == 403
    assert has_no_secrets(read_html(answer))
    assert "Send 1 again" not in read_html(client.get(f"/replays/{job.pk}"))

    Grant.objects.create(user=otto, role=Role.ADMINISTRATOR, broker=Broker.objects.get(name="quagga"))
    assert "Send 1 again" in read_html(client.get(f"/replays/{job.pk}"))


def test_hidden_target_name_never_appears_in_responses(job: Job, otto: User, shop: Broker) -> None:
    root, ann = make_user("root", Role.ADMINISTRATOR), make_user("ann", (Role.ADMINISTRATOR, shop))
    with pytest.raises(BusyError) as busy:
        start_replay(shop, ReplaySpec(vhost="pr-shop", queue="orders.dlq"), "otto")
    assert has_no_secrets(busy.value.detail)
    place = {"to": "vault in hidden-vhost on quagga", "to_broker_id": job.params["target"]["broker_id"]}
    for intent, detail in (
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
            detail=detail,
            outcome="done",
        )
    Job.objects.filter(pk=job.pk).update(state=JobState.FAILED, detail="quagga has no queue vault.")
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
            assert has_no_secrets(text), address
    client.force_login(root)
    assert "vault in hidden-vhost on quagga" in read_html(client.get("/settings/audit"))
    [message] = json.loads(client.get(f"/api/v1/replays/{job.pk}/letters").content)["items"]
    assert message["routing_key"] == "vault"
