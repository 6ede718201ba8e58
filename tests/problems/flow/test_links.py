"""Shovels and federation links that are down. The statuses have the shape of RabbitMQ 4.3's."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from brokers.detection.detectors.links import DETECTOR
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.links import FederationLinkInfo, ShovelInfo, ShovelParameter
from tests.problems.flow.shop import Shop

RUNNING = ShovelInfo(
    vhost="shop", name="in", state="running", timestamp="0", dest_uri="amqp://me@here/shop", dest_exchange="inner"
)
FAILED = ShovelInfo(vhost="shop", name="in", state="terminated", reason='{auth_failure,<<"s3cret">>,amqp://u:s3cret@h}')


@pytest.fixture
def api(monkeypatch):
    api = Mock()
    for name in ("list_shovels", "list_declared_shovels", "list_federation_links", "whoami"):
        getattr(api, name).return_value = []
        monkeypatch.setattr(Management, name, getattr(api, name))
    api.whoami.return_value = Mock(tag_set={"monitoring"})
    return api


@pytest.fixture
def shop(db, clock):
    shop = Shop(DETECTOR, clock)
    shop.plugins = ("rabbitmq_shovel_management", "rabbitmq_federation_management")
    return shop


@pytest.fixture
def play(shop, api):
    def run(seconds, *statuses):
        api.list_shovels.return_value = statuses
        return shop.run(seconds).get("in", "")

    return run


def test_a_failed_shovel_names_its_queue_and_no_secret(shop, api, play):
    play(30, RUNNING)
    assert not play(90, FAILED)
    assert "password was refused" in play(90, FAILED)
    assert shop.result.findings[0].queues == (("shop", "loyalty"),)
    assert "s3cret" not in repr(shop.result)
    assert not play(30, replace(RUNNING, timestamp="1"))
    assert not shop.endings
    api.list_declared_shovels.assert_not_called()


def test_a_shovel_without_a_status_is_down(shop, api, play):
    api.whoami.return_value.tag_set = {"administrator"}
    value = {"dest-uri": "amqp://u:s3c/ret@h/shop?password=s3c", "dest-queue": "audit"}
    api.list_declared_shovels.return_value = [ShovelParameter(vhost="shop", name="in", value=value)]
    assert "hasn’t started. This affects “audit”" in play(150)
    assert "s3c" not in repr(shop.result)


def test_a_finished_or_deleted_shovel_is_not_down(shop, play):
    play(30, RUNNING)
    assert not play(300, replace(FAILED, reason="autodelete"))
    assert play(150, FAILED)
    assert not play(90)
    assert shop.endings == ["The shovel is no longer listed, and may have been deleted."]


def test_a_local_alarm_does_not_resolve_a_blocked_shovel(shop, play):
    blocked = replace(RUNNING, blocked_status="blocked")
    assert play(150, blocked).startswith("Shovel blocked")
    shop.has_alarm = True
    assert play(30, blocked).startswith("Shovel blocked")


def test_the_fourth_restart_is_flapping(play):
    seen = [play(30, replace(RUNNING, timestamp=str(start))) for start in range(5)]
    assert [text.startswith("Shovel keeps restarting") for text in seen] == [False] * 4 + [True]
    assert not play(180, replace(RUNNING, timestamp="4"))


def test_an_upstream_is_one_problem(shop, api):
    link = FederationLinkInfo(vhost="shop", upstream="eu", status="error", error="econnrefused")
    api.list_federation_links.return_value = [replace(link, exchange="inner"), replace(link, queue="audit")]
    assert shop.run(150)["eu"].endswith("This affects “audit”, “loyalty”.")
    assert len(shop.result.findings) == 1


def test_nothing_is_requested_without_the_plugins(shop, api):
    shop.plugins = ("rabbitmq_management",)
    assert not shop.run(60)
    assert not api.mock_calls
    assert not shop.result.error


@pytest.mark.parametrize(
    ("release", "tag", "first", "is_reported"),
    [
        ((4, 0), "monitoring", [RUNNING], True),
        ((4, 0), "monitoring", [], False),
        ((4, 1), "monitoring", [replace(RUNNING, remaining=9)], False),
        ((4, 0), "policymaker", [RUNNING], False),
        ((4, 3), "monitoring", [RUNNING], False),
    ],
)
def test_a_lasting_shovel_that_may_have_lost_its_status_is_reported(
    shop, api, play, monkeypatch, release, tag, first, is_reported
):
    monkeypatch.setattr("brokers.detection.detectors.links.fetch.load_release", lambda _: release)
    api.whoami.return_value.tag_set = {tag}
    play(30, *first)
    play(120, RUNNING)
    play(120)
    found = [(one.code, one.severity.value, one.queues) for one in shop.result.findings]
    assert found == [("shovel_unlisted", "notice", (("shop", "loyalty"),))] * is_reported
    assert not play(30, RUNNING)
