"""OAuth 2 and certificate sign-in against a real broker and provider. One test, because a broker starts slowly."""

import re
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from brokers.messages.ledger.spec import Target
from brokers.messages.models import load_queue_protocol
from brokers.rabbitmq.amqp.address import find_amqp_address
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp10.connection import get_companion
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.http.client import get_bearer_token
from brokers.rabbitmq.http.oauth import get_token_expiry
from brokers.rabbitmq.management.client import Management
from brokers.registry.services import add_broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import Role
from dashboard.core.config.data_folder import BASE_DIR
from tests.brokers.hosted.secured_broker import MONITOR_SCOPE, SecuredBroker, secured_broker
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.amqp10 import NULL, UUID, Amqp10App, build_message, split_delivery, text
from tests.support.messages.dead_letters import Shop, replay
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def steps(endpoint: Endpoint) -> dict[str, ConnectionCheck]:
    return {step.name: step for step in run_connection_test(endpoint, total_s=120)}


def failure(endpoint: Endpoint) -> str:
    step = next(step for step in run_connection_test(endpoint, total_s=120) if step.verdict is CheckStatus.CRITICAL)
    return f"{step.name}: {step.detail} {step.remedy}"


def works(found: dict[str, ConnectionCheck]) -> set[str]:
    assert [step for step in found.values() if step.verdict is CheckStatus.CRITICAL] == []
    return {feature.name for feature in found["Features"].features if feature.verdict is CheckStatus.OK}


def replay_over_amqp10(secured: SecuredBroker, name: str, settings: dict[str, Any]) -> None:
    row = add_broker(BrokerInput(name=name, **settings))
    for queue in (name, f"{name}.dead"):
        secured.broker.api("PUT", f"queues/%2F/{queue}", {"durable": True})
    load_queue_protocol(row.pk, "/", f"{name}.dead").save_changes(chosen="1.0")
    sent = build_message(b"1", properties=[NULL, NULL, NULL, text("subject")], application={"tenant": UUID})
    with closing(Amqp10App(secured.broker, "/")) as app:
        app.publish([sent], "", f"{name}.dead")
        job = replay(row, "/", f"{name}.dead", target=Target("queue", queue=name))
        assert job.state == "done", job.detail
        assert split_delivery(app.receive(name, 1)[0]) == split_delivery(sent)


def check_oauth(secured: SecuredBroker) -> None:
    endpoint = Endpoint(**secured.oauth())
    found = steps(endpoint)
    assert "valid for 10 minutes" in found["Token"].detail
    assert {"Replay", "Flow probe"} <= works(found)
    replay_over_amqp10(secured, "oauth", secured.oauth())
    assert Management(replace(endpoint, oauth_client_id="client_secret_post")).whoami().name == "client_secret_post"

    monitoring = steps(replace(endpoint, oauth_scope="rabbitmq.tag:monitoring rabbitmq.read:*/warren.none"))
    assert (monitoring["Permissions"].verdict, works(monitoring)) == (
        CheckStatus.OK,
        {"Metrics, problems and topology"},
    )
    features = monitoring["Features"]
    assert "rabbitmq.tag:policymaker rabbitmq.configure:*/warren.* rabbitmq.write:*/*" in features.remedy
    assert not features.commands
    assert "rabbitmq.tag:monitoring" in failure(replace(endpoint, oauth_scope="rabbitmq.read:*/*"))
    assert "Check the client ID and the client secret" in failure(replace(endpoint, oauth_client_secret="wrong"))
    assert "audience (“other”)" in failure(replace(endpoint, oauth_parameters="resource=urn:other"))


def check_topic_scopes(secured: SecuredBroker) -> None:
    documented = re.search(r"\| Manage \| `(.*)`", (BASE_DIR / "docs/guides/start/brokers.md").read_text())[1]
    features = {"Publish", "Replay", "Queues, exchanges and bindings"}
    api, shop = make_api_client(make_user("ada", Role.ADMINISTRATOR)), Shop(secured.broker, "/")
    shop.dead_letter([b"1", b"2"])
    binding = {"vhost": "/", "source": "orders", "destination_type": "queue", "destination": "work", "routing_key": "x"}

    settings = secured.oauth(documented.replace("*/*/*", "*/*"))
    found, row = steps(Endpoint(**settings)), add_broker(BrokerInput(name="two segments", **settings))
    assert not features & works(found)
    assert "rabbitmq.write:*/*/* rabbitmq.read:*/*/*" in found["Features"].remedy
    job = replay(row, "/")
    assert (job.state, job.counts.get("in_doubt", 0), shop.count("work")) == ("failed", 0, 0)
    assert "rabbitmq.write:*/*/*" in job.detail
    refusal = read_html(api.call("POST", f"/brokers/{row.pk}/operations/binding.add", binding))
    assert "rabbitmq.read:*/*/*" in refusal

    settings = secured.oauth(documented)
    assert features <= works(steps(Endpoint(**settings)))
    row = add_broker(BrokerInput(name="documented", **settings))
    assert api.status(f"/brokers/{row.pk}/operations/binding.add", "POST", binding) == 200
    assert (replay(row, "/").state, shop.bodies("work")) == ("done", [b"1", b"2"])
    shop.close()


def check_renewal(secured: SecuredBroker) -> None:
    secured.broker.api("PUT", "queues/%2F/orders", {"durable": True})
    secured.provider.configure(client_token_s=8)
    endpoint = Endpoint(**secured.oauth(MONITOR_SCOPE + " renewal"))
    management = Management(endpoint)
    with connect(find_amqp_address(endpoint, management.fetch_overview, "/"), "test", 30) as connection:
        first, channel = get_bearer_token(endpoint), connection.channel()
        receiver = Receiver(get_companion(connection))
        while time.time() < get_token_expiry(first).timestamp() + 1:
            connection.process_events(0.2)
        assert (channel.get(b"orders"), receiver.get(b"orders")) == (None, None)
    assert management.whoami().name == "client_secret_basic"
    assert "expired on" in failure(Endpoint(secured.broker.management, token=first))


def check_certificate(secured: SecuredBroker) -> None:
    endpoint = Endpoint(**secured.certificate())
    found = steps(endpoint)
    assert found["Client certificate"].verdict is CheckStatus.OK
    assert "Replay" in works(found)
    # The administrator could declare queues, but the certificate's user can't.
    assert "Queues, exchanges and bindings" not in works(found)
    replay_over_amqp10(secured, "certificate", secured.certificate() | {"amqp_urls": ()})

    anonymous = steps(replace(endpoint, amqp_external=False, client_cert_pem="", client_key_pem=""))["AMQP"]
    assert "a client certificate" in anonymous.remedy
    secured.broker.delete_user("client")
    assert "named after the certificate" in failure(endpoint)


def test_warren_signs_in_with_oauth_and_a_client_certificate(tmp_path: Path) -> None:
    with secured_broker(tmp_path) as secured:
        check_oauth(secured)
        check_topic_scopes(secured)
        check_certificate(secured)
        check_renewal(secured)
