"""A loss is judged by its amount, and by how its queue is used."""

import pytest

from brokers.detection.detectors import disappearances, discards, standing_losses
from brokers.detection.expectations.storage import replace_expectation
from brokers.findings.current import get_current_findings
from brokers.findings.silences.matching import build_expectation
from brokers.findings.silences.models import Origin, Silence
from tests.problems.loss.support import ScriptedBroker
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


def purge(shop, queue, count):
    queue["ready"] = count
    queue["published"] += count
    shop.run(2)
    queue["ready"] = 0
    return shop.run(3).findings


@pytest.mark.parametrize(
    ("age", "consumers", "count", "severities"),
    [
        ("old", 1, 30, ["critical"]),
        ("old", 0, 3000, ["warning"]),
        ("unknown", 1, 30, ["warning"]),
        ("unknown", 1, 3000, ["critical"]),
        ("young", 1, 30, []),
        ("young", 0, 3000, []),
        ("young", 1, 3000, ["critical"]),
    ],
)
def test_purge(clock, age, consumers, count, severities):
    shop = ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)
    shop.add_now()
    shop.run(3 if age == "young" else 1)
    queue = shop.declare("jobs", age_s=7200 if age == "old" else 0)
    queue["consumers"] = consumers
    assert [one.severity for one in purge(shop, queue, count)] == severities


def test_small_purge_that_recurs_stops_paging_until_it_is_large(clock):
    shop = ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)
    queue = shop.declare("suite")
    queue["consumers"] = 1
    severities = []
    for count in (30, 30, 30, 3000):
        severities += [one.severity for one in purge(shop, queue, count)]
        clock.advance(86_400)
    assert severities == ["critical", "critical", "warning", "critical"]


def expire(shop, queue, count):
    for name, gain in {"published": 20 + count, "delivered": 20, "acknowledged": 20}.items():
        queue[name] += gain
    shop.totals["discarded_expired_quorum"] += count


@pytest.mark.parametrize(("count", "severity"), [(40, "notice"), (4000, "warning")])
def test_burst_of_expiry(clock, count, severity):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    queue = shop.declare("quotes", arguments={"x-message-ttl": 3000})
    queue["consumers"] = 1
    shop.run(5, lambda: expire(shop, queue, 0))
    expire(shop, queue, count)
    assert [one.severity for one in shop.run(5, lambda: expire(shop, queue, 0)).findings] == [severity]


def test_earlier_losses_are_one_warning_until_each_is_answered(clock):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    shop.add_now()
    queues = [shop.declare(name, age_s=0, arguments={"x-message-ttl": 3000}) for name in ("clicks", "views")]

    def work():
        for queue in queues:
            queue["consumers"] = 1
            expire(shop, queue, 100)

    questions = shop.run(14, work).findings
    [warning] = run_detector(standing_losses.DETECTOR, shop.row).findings
    assert "about 600 messages a minute, from clicks (vhost v)" in warning.detail
    assert [one.severity for one in get_current_findings(shop.row.pk).findings] == ["notice", "notice", "warning"]
    for question, remaining in zip(questions, (1, 0), strict=True):
        replace_expectation(build_expectation(shop.row.pk, question, Origin.USER, clock.now_ms))
        assert len(run_detector(standing_losses.DETECTOR, shop.row).findings) == remaining
    assert not Silence.expectations.filter(origin=Origin.QUESTION).exists()


def test_large_burst_warns_after_a_few_earlier_expiries(clock):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    quotes = shop.declare("quotes", arguments={"x-message-ttl": 3000})
    quotes["consumers"] = 1
    for count in (0, 12, 250):
        expire(shop, quotes, count)
        findings = shop.run(5, lambda: expire(shop, quotes, 0)).findings
    assert [one.severity for one in findings] == ["warning"]


@pytest.mark.parametrize(("polls", "severity"), [(14, "notice"), (40, "warning")])
def test_small_expiry_that_recurs_warns_again_only_if_it_doubles(clock, polls, severity):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    quotes = shop.declare("quotes", arguments={"x-message-ttl": 3000})
    quotes["consumers"] = 1
    shop.run(8, lambda: expire(shop, quotes, 0))
    assert [one.severity for one in shop.run(14, lambda: expire(shop, quotes, 4)).findings] == ["warning"]
    shop.run(45, lambda: expire(shop, quotes, 0))
    findings = shop.run(polls, lambda: expire(shop, quotes, 4)).findings
    assert [one.severity for one in findings if not one.is_follow_up] == [severity]
