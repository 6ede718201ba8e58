"""Limits and leaks are reported in time and as one problem, and workloads that resemble them are not."""

import pytest

from brokers.detection.detectors.limits.findings import build_findings
from brokers.detection.detectors.limits.state import Scope, State
from tests.problems.limits.simulation import START_MS, Shop, simulate

pytestmark = pytest.mark.django_db
TWENTY = {"max-connections": 20}


def list_codes(found):
    return {one.code for findings in found.values() for one in findings}


def test_a_leak_that_reaches_its_limit_stays_one_problem_until_it_is_released():
    def leak(minute):
        held = min(90, 6 * minute) if minute < 35 else 2
        return Shop(connections=held, refused=max(0, 6 * minute - 90), limits={"max-connections": 90})

    found = simulate(leak, 37)
    assert min(found) <= 10
    assert max(found) == 34.5
    assert list_codes(found) == {"connection_leak"}
    [last] = found[34.5]
    assert (last.title, last.severity) == ("Connection leak at the limit", "critical")
    assert "90 of 90 connections" in last.detail


def test_a_limit_that_was_reported_first_keeps_its_problem():
    found = simulate(lambda minute: Shop(queues=180 + 3 * minute, limits={"max-queues": 210}), 10)
    assert list_codes(found) == {"queue_limit"}
    assert "grew steadily" in found[10][0].detail
    assert not found[10][0].may_be_intended


@pytest.mark.parametrize("resource", ["connections", "channels", "queues"])
def test_a_leak_of_one_per_minute_is_reported_within_15_minutes(resource):
    found = simulate(lambda minute: Shop(**{resource: 1 + minute}), 14)
    assert list_codes(found) == {f"{resource[:-1]}_leak"}


@pytest.mark.parametrize("limit", [0, 2, 20])
def test_refusals_at_a_limit_are_an_outage(limit):
    found = simulate(lambda minute: Shop(limit, queues=1, refused=4 * minute, limits={"max-connections": limit}), 2)
    [finding] = found[2]
    assert (finding.severity, finding.may_be_intended) == ("critical", False)
    assert finding.queues == (("shop", "reply.0"),)


def test_a_limit_that_has_room_again_is_no_longer_critical():
    found = simulate(lambda minute: Shop(20 if minute < 3 else 17, refused=4 * min(minute, 3), limits=TWENTY), 9)
    assert found[4][0].severity == "critical"
    assert (found[9][0].severity, found[9][0].title) == ("warning", "Near the connection limit")


def test_a_leak_is_dated_from_when_its_growth_began():
    found = simulate(lambda minute: Shop(queues=5 + max(0, minute - 10) * 3), 20)
    assert abs(found[20][0].since_ms - START_MS - 600_000) <= 60_000


def test_a_steady_pool_near_its_limit_may_be_intended():
    [finding] = simulate(lambda _: Shop(19, limits=TWENTY), 3)[3]
    assert (finding.may_be_intended, finding.since_ms, finding.level) == (True, START_MS, 95)


@pytest.mark.parametrize("scope", ["limits", "user_limits"])
@pytest.mark.parametrize("first", [{}, {"max-connections": 100}, TWENTY])
def test_a_limit_that_is_set_after_the_first_check_is_a_change(scope, first):
    [finding] = simulate(lambda minute: Shop(19, **{scope: first if minute < 1 else TWENTY}), 4)[4]
    assert finding.follows_change == (first != TWENTY)


def test_a_client_that_keeps_being_disconnected_at_its_channel_limit_is_reported():
    found = simulate(lambda minute: Shop(channels=minute * 23 % 50, user_limits={"max-channels": 50}), 10)
    assert min(found) <= 5
    assert "keeps reaching its limit of 50 channels" in found[10][0].detail


@pytest.mark.parametrize("refused", [Scope.VHOST, Scope.USER])
def test_a_limit_that_became_unreadable_has_not_recovered(refused):
    previous = simulate(lambda _: Shop(19, limits=TWENTY), 3)[3]
    _, endings = build_findings(1, State(refused_ms={refused: START_MS}), previous, lambda _: False)
    assert any("no longer be checked" in text for text in endings.values()) == (refused is Scope.VHOST)


def test_a_vhosts_leak_omits_the_figures_of_a_users_limit():
    [finding] = simulate(lambda minute: Shop(min(70, 6 * minute), user_limits={"max-connections": 73}), 15)[15]
    assert finding.vhost == "shop"
    assert "user’s limit" in finding.detail
    assert "73" not in finding.detail


HEALTHY = {
    "rolling deploy": lambda minute: Shop(20 if 2 <= minute < 4 else 10, limits=TWENTY),
    "pool warms up": lambda minute: Shop(min(17, 5 * minute), limits=TWENTY),
    "exact limit": lambda _: Shop(2, user_limits={"max-connections": 2}),
    "no limit": lambda _: Shop(20, limits={"max-connections": -1, "max-queues": "many"}),
    "batches": lambda minute: Shop(channels=45 if minute % 3 < 1 else 1, user_limits={"max-channels": 50}),
    "expiring replies": lambda minute: Shop(queues=5 * minute, queue_arguments={"x-expires": 1_800_000}),
    "round number of queues": lambda minute: Shop(queues=100 if minute > 3 else 20),
}


@pytest.mark.parametrize("name", HEALTHY)
def test_healthy_workloads_are_quiet(name):
    assert simulate(HEALTHY[name], 14) == {}
