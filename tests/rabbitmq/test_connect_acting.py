"""*Test connection* for acting: AMQP, the user's sign-in and tags, and what it may do in each vhost."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from brokers.rabbitmq import connect_verdicts as verdicts
from brokers.rabbitmq.amqp.address import locate
from brokers.rabbitmq.connect_amqp_steps import acting_steps
from brokers.rabbitmq.connect_check import CheckStep, Verdict, check
from brokers.rabbitmq.connect_verdicts import VhostRights
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Listener, Overview
from tests.support.brokers import TestBroker


@pytest.fixture
def place(broker: TestBroker) -> Iterator[Endpoint]:
    """A broker that is watched by its administrator, with an acting user that may nothing yet."""
    name, password = broker.make_watcher("/")
    try:
        yield Endpoint(
            broker.management,
            username=broker.username,
            password=broker.password,
            acting_username=name,
            acting_password=password,
        )
    finally:
        broker.delete_user(name)


def steps(place: Endpoint) -> dict[str, CheckStep]:
    return {step.name: step for step in check(place)}


@pytest.mark.parametrize(
    ("write", "read", "said"),
    [
        ("", "", "read every queue and publish to every exchange"),
        (".*", "", "read every queue"),
        ("", ".*", "publish to every exchange"),
        (".*", "^orders", "read every queue"),
    ],
)
def test_it_names_what_the_acting_user_lacks(
    broker: TestBroker, place: Endpoint, vhost: str, write: str, read: str, said: str
) -> None:
    user = place.acting_username
    broker.api("PUT", f"permissions/{vhost}/{user}", {"configure": "", "write": write, "read": read})
    overview = Management(place).overview()
    # Of this vhost alone: others on the broker belong to other tests.
    tried = acting_steps(place, overview, [vhost], lambda: frozenset({"monitoring"}), lambda most: most)
    found = {step.name: step for step in tried}
    assert found["AMQP"].verdict is Verdict.OK
    assert found["Acting user"].commands == (f"rabbitmqctl set_user_tags {user} monitoring policymaker",)
    assert found["Acting rights"].verdict is Verdict.WARNING
    assert found["Acting rights"].sentence == f"{user} may not {said} in its one vhost: “{vhost}”."
    assert found["Acting rights"].commands == (
        f"rabbitmqctl set_permissions -p {vhost} {user} '^warren[.]safety[.]' '.*' '.*'",
    )


def test_an_administrator_needs_no_acting_user(broker: TestBroker) -> None:
    found = steps(Endpoint(broker.management, username=broker.username, password=broker.password))
    assert found["AMQP"].verdict is Verdict.OK
    assert "Acting user" not in found
    # Other tests' vhosts come and go on the broker.
    assert found["Acting rights"].verdict in {Verdict.OK, Verdict.IDLE}


def test_it_expects_nothing_of_a_user_that_only_watches(broker: TestBroker, place: Endpoint) -> None:
    watching = Endpoint(broker.management, username=place.acting_username, password=place.acting_password)
    found = steps(watching)["Acting rights"]
    assert (found.verdict, found.commands) == (Verdict.IDLE, ())
    assert "enter an acting user" in found.remedy


def test_it_tells_a_wrong_password_from_a_wrong_address(any_broker: TestBroker, place: Endpoint) -> None:
    found = steps(replace(place, acting_password="wrong"))
    assert found["AMQP"].verdict is Verdict.OK
    assert found["Acting user"].verdict is Verdict.CRITICAL
    assert "sign in" in found["Acting user"].sentence
    port = any_broker.management.rpartition(":")[2]
    for address, words in {
        "amqp://127.0.0.1:9": "refuses connections",
        f"amqps://127.0.0.1:{port}": "does not speak TLS",
        f"amqp://127.0.0.1:{port}": "",
    }.items():
        found = steps(replace(place, amqp_urls=(address,)))
        assert found["AMQP"].verdict is Verdict.CRITICAL
        assert words in found["AMQP"].sentence
        assert "management" not in found["AMQP"].remedy
        assert "Acting user" not in found


def test_no_password_leaves_tls_for_a_listener_that_nobody_entered() -> None:
    plain = Listener(node="rabbit@one", protocol="amqp", ip_address="::", port=5672)
    place = Endpoint("https://rabbit.example", username="watch", password="kept")
    with pytest.raises(BrokerError, match="in the clear") as raised:
        locate(place, lambda: Overview(listeners=[plain]), "/")
    assert "enter amqp://rabbit.example:5672" in raised.value.remedy
    entered = replace(place, amqp_urls=("amqp://rabbit.example:5672",))
    assert locate(entered, Overview, "/").tls is None
    secure = Listener(node="rabbit@one", protocol="amqp/ssl", ip_address="::", port=5671)
    found = locate(place, lambda: Overview(listeners=[plain, secure]), "/")
    assert (found.port, found.tls is not None) == (5671, True)


def test_it_warns_of_amqp_in_the_clear() -> None:
    assert verdicts.amqp_step("rabbit:5672", ["10.0.0.7"], tls=False).verdict is Verdict.WARNING
    assert verdicts.amqp_step("rabbit:5672", ["127.0.0.1", "::1"], tls=False).verdict is Verdict.OK
    assert verdicts.amqp_step("rabbit:5671", ["10.0.0.7"], tls=True).verdict is Verdict.OK


def test_it_says_how_many_vhosts_were_tried() -> None:
    found = {f"v{number}": VhostRights(reads=True, publishes=True) for number in range(20)}
    said = verdicts.acting_rights_step("mover", 45, found, acting=True).sentence
    assert "in 20 of 45 vhosts that were tried" in said
