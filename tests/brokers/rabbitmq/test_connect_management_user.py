"""Tests for the AMQP and management user steps of *Test connection*."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import pytest

from brokers.rabbitmq.amqp.address import find_amqp_address
from brokers.rabbitmq.connect import verdicts
from brokers.rabbitmq.connect.advice import add_permission_advice
from brokers.rabbitmq.connect.amqp_steps import run_amqp_checks
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.features import GrantedPermissions, check_available_features
from brokers.rabbitmq.connect.permission_levels import VHOST_NEEDS
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck, FeatureCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Listener, Overview
from tests.support.rabbitmq.brokers import TestBroker


@pytest.fixture
def place(broker: TestBroker) -> Iterator[Endpoint]:
    """An endpoint that monitors as the administrator and has a management user without permissions."""
    name, password = broker.make_monitoring_user("/")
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


def steps(place: Endpoint) -> dict[str, ConnectionCheck]:
    return {step.name: step for step in run_connection_test(place)}


def test_available_features_depend_on_permissions(broker: TestBroker, place: Endpoint, vhost: str) -> None:
    user, overview = place.acting_username, Management(place).fetch_overview()
    tags = frozenset({"monitoring"})
    for patterns, feature, missing in (
        (("", "", ""), "Replay", "read on all queues, write on all exchanges"),
        (("", ".*", "^orders"), "Replay", "read on all queues"),
        (("", "", ".*"), "Publish", "write on all exchanges"),
        ((r"^warren\.safety\.", ".*", ".*"), "Flow probe", "configure on warren.probe.*"),
    ):
        permissions = dict(zip(("configure", "write", "read"), patterns, strict=True))
        broker.api("PUT", f"permissions/{vhost}/{user}", permissions)
        # Check only this vhost, because the others belong to other tests.
        (amqp, _), by_vhost = run_amqp_checks(place, overview, [vhost], lambda most: most)
        step = add_permission_advice(check_available_features(GrantedPermissions(user, tags, tags, by_vhost, 1)), place)
        assert (amqp.verdict, step.verdict) == (CheckStatus.OK, CheckStatus.WARNING)
        assert "It is the same broker" in amqp.detail
        assert FeatureCheck(feature, CheckStatus.IDLE, f"Requires {missing} in vhost “{vhost}”.") in step.features
        assert step.commands == (
            f"rabbitmqctl set_user_tags {user} monitoring policymaker",
            rf"rabbitmqctl set_permissions -p {vhost} {user} '^warren\.' '.*' '.*'",
        )


def test_administrator_needs_no_separate_management_user(broker: TestBroker) -> None:
    found = steps(Endpoint(broker.management, username=broker.username, password=broker.password))
    assert found["AMQP"].verdict is CheckStatus.OK
    assert "Management user" not in found
    assert FeatureCheck("Close connections", CheckStatus.OK) in found["Features"].features


def test_monitoring_only_user_is_not_reported_as_a_problem(broker: TestBroker, place: Endpoint) -> None:
    watching = Endpoint(broker.management, username=place.acting_username, password=place.acting_password)
    found = steps(watching)["Features"]
    assert (found.verdict, found.commands) == (CheckStatus.IDLE, ())
    assert "add a management user" in found.remedy


@pytest.mark.slow
def test_distinguishes_wrong_password_from_wrong_amqp_url(any_broker: TestBroker, place: Endpoint) -> None:
    found = steps(replace(place, acting_password="wrong"))
    assert found["AMQP"].verdict is CheckStatus.OK
    assert found["Management user"].verdict is CheckStatus.CRITICAL
    assert "refused the AMQP login" in found["Management user"].detail
    port = any_broker.management.rpartition(":")[2]
    for address, words in {
        "amqp://127.0.0.1:9": "refused the connection",
        f"amqps://127.0.0.1:{port}": "does not use TLS",
        f"amqp://127.0.0.1:{port}": "",
    }.items():
        found = steps(replace(place, amqp_urls=(address,)))
        assert found["AMQP"].verdict is CheckStatus.CRITICAL
        assert words in found["AMQP"].detail
        assert "management" not in found["AMQP"].remedy
        assert "Management user" not in found


def test_https_broker_never_falls_back_to_plain_amqp() -> None:
    plain = Listener(node="rabbit@one", protocol="amqp", ip_address="::", port=5672)
    place = Endpoint("https://rabbit.example", username="watch", password="kept")
    with pytest.raises(BrokerError, match="unencrypted") as raised:
        find_amqp_address(place, lambda: Overview(listeners=[plain]), "/")
    assert "enter amqp://rabbit.example:5672" in raised.value.remedy
    entered = replace(place, amqp_urls=("amqp://rabbit.example:5672",))
    assert find_amqp_address(entered, Overview, "/").tls is None
    secure = Listener(node="rabbit@one", protocol="amqp/ssl", ip_address="::", port=5671)
    found = find_amqp_address(place, lambda: Overview(listeners=[plain, secure]), "/")
    assert (found.port, found.tls is not None) == (5671, True)


def test_warns_about_unencrypted_amqp() -> None:
    step = partial(verdicts.report_amqp_listener, "rabbit:5672", verified=True)
    assert step(["10.0.0.7"], tls=False).verdict is CheckStatus.WARNING
    assert step(["127.0.0.1", "::1"], tls=False).verdict is CheckStatus.OK
    assert step(["10.0.0.7"], tls=True).verdict is CheckStatus.OK


def test_features_can_differ_between_vhosts() -> None:
    tags = frozenset({"administrator"})
    step = check_available_features(
        GrantedPermissions("mover", tags, tags, {"open": VHOST_NEEDS, "closed": frozenset()}, 45)
    )
    assert "Tested 2 of 45 vhosts" in step.detail
    assert FeatureCheck("Publish", CheckStatus.WARNING, "Requires permissions in vhost “closed”.") in step.features
    assert [command.split()[1:4] for command in step.grant.build_rabbitmqctl_commands()] == [
        ["set_permissions", "-p", "closed"]
    ]
