"""*Test connection* for acting: AMQP, the user's sign-in and tags, and what it may do in each vhost."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import pytest

from brokers.rabbitmq import connect_verdicts as verdicts
from brokers.rabbitmq.amqp.address import locate
from brokers.rabbitmq.connect_amqp_steps import amqp_steps
from brokers.rabbitmq.connect_check import CheckStep, Verdict, check
from brokers.rabbitmq.connect_features import Granted, features_step
from brokers.rabbitmq.connect_verdicts import FeatureCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.permission_levels import VHOST_NEEDS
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


def test_features_follow_the_management_users_permissions(broker: TestBroker, place: Endpoint, vhost: str) -> None:
    user, overview = place.acting_username, Management(place).overview()
    for patterns, feature, missing in (
        (("", "", ""), "Replay", "read on all queues, write on all exchanges"),
        (("", ".*", "^orders"), "Replay", "read on all queues"),
        (("", "", ".*"), "Publish", "write on all exchanges"),
        ((r"^warren\.safety\.", ".*", ".*"), "Flow probe", "configure on warren.probe.*"),
    ):
        permissions = dict(zip(("configure", "write", "read"), patterns, strict=True))
        broker.api("PUT", f"permissions/{vhost}/{user}", permissions)
        # Of this vhost alone: others on the broker belong to other tests.
        amqp, _, step = amqp_steps(place, overview, [vhost], lambda _: frozenset({"monitoring"}), lambda most: most)
        assert (amqp.verdict, step.verdict) == (Verdict.OK, Verdict.WARNING)
        assert "It is the same broker" in amqp.sentence
        assert FeatureCheck(feature, Verdict.IDLE, f"Requires {missing} in vhost “{vhost}”.") in step.features
        assert step.commands == (
            f"rabbitmqctl set_user_tags {user} monitoring policymaker",
            rf"rabbitmqctl set_permissions -p {vhost} {user} '^warren\.' '.*' '.*'",
        )


def test_an_administrator_needs_no_acting_user(broker: TestBroker) -> None:
    found = steps(Endpoint(broker.management, username=broker.username, password=broker.password))
    assert found["AMQP"].verdict is Verdict.OK
    assert "Management user" not in found
    assert FeatureCheck("Close connections", Verdict.OK) in found["Features"].features


def test_it_expects_nothing_of_a_user_that_only_watches(broker: TestBroker, place: Endpoint) -> None:
    watching = Endpoint(broker.management, username=place.acting_username, password=place.acting_password)
    found = steps(watching)["Features"]
    assert (found.verdict, found.commands) == (Verdict.IDLE, ())
    assert "add a management user" in found.remedy


def test_it_tells_a_wrong_password_from_a_wrong_address(any_broker: TestBroker, place: Endpoint) -> None:
    found = steps(replace(place, acting_password="wrong"))
    assert found["AMQP"].verdict is Verdict.OK
    assert found["Management user"].verdict is Verdict.CRITICAL
    assert "refused the AMQP login" in found["Management user"].sentence
    port = any_broker.management.rpartition(":")[2]
    for address, words in {
        "amqp://127.0.0.1:9": "refused the connection",
        f"amqps://127.0.0.1:{port}": "does not use TLS",
        f"amqp://127.0.0.1:{port}": "",
    }.items():
        found = steps(replace(place, amqp_urls=(address,)))
        assert found["AMQP"].verdict is Verdict.CRITICAL
        assert words in found["AMQP"].sentence
        assert "management" not in found["AMQP"].remedy
        assert "Management user" not in found


def test_no_password_leaves_tls_for_a_listener_that_nobody_entered() -> None:
    plain = Listener(node="rabbit@one", protocol="amqp", ip_address="::", port=5672)
    place = Endpoint("https://rabbit.example", username="watch", password="kept")
    with pytest.raises(BrokerError, match="unencrypted") as raised:
        locate(place, lambda: Overview(listeners=[plain]), "/")
    assert "enter amqp://rabbit.example:5672" in raised.value.remedy
    entered = replace(place, amqp_urls=("amqp://rabbit.example:5672",))
    assert locate(entered, Overview, "/").tls is None
    secure = Listener(node="rabbit@one", protocol="amqp/ssl", ip_address="::", port=5671)
    found = locate(place, lambda: Overview(listeners=[plain, secure]), "/")
    assert (found.port, found.tls is not None) == (5671, True)


def test_it_warns_of_amqp_in_the_clear() -> None:
    step = partial(verdicts.amqp_step, "rabbit:5672", verified=True)
    assert step(["10.0.0.7"], tls=False).verdict is Verdict.WARNING
    assert step(["127.0.0.1", "::1"], tls=False).verdict is Verdict.OK
    assert step(["10.0.0.7"], tls=True).verdict is Verdict.OK


def test_a_feature_can_work_in_only_some_tested_vhosts() -> None:
    tags = frozenset({"administrator"})
    step = features_step(Granted("mover", tags, tags, {"open": VHOST_NEEDS, "closed": frozenset()}, 45))
    assert "Tested 2 of 45 vhosts" in step.sentence
    assert FeatureCheck("Publish", Verdict.WARNING, "Requires permissions in vhost “closed”.") in step.features
    assert [command.split()[1:4] for command in step.commands] == [["set_permissions", "-p", "closed"]]
