"""Permissions suggested from healthy traffic survive new hostnames and errors, and findings report what they leave."""

import time

import pytest
from django.db.models import F

from brokers.access.reviews import decisions, lifecycle
from brokers.access.reviews.models import Decision
from brokers.access.usage.models import CoveredPeriod, Observation
from brokers.access.usage.settings import enable_listener
from brokers.core.clock import DAY_MS
from brokers.registry.models import Broker
from dashboard.access.queries.findings import filter_findings_by_vhost
from dashboard.access.queries.findings_cache import wait_for_findings
from dashboard.access.queries.permission_cache import get_cached_permission_index
from tests.access.edits.conftest import apply
from tests.access.usage.conftest import listen_in_background
from tests.access.usage.test_listener import wait_for_listener
from tests.apps.permissions.catalog import APPLICATIONS, PERMISSIONS
from tests.apps.permissions.deployment import VHOST, Deployment, install_program
from tests.apps.permissions.probing import (
    OPERATIONS,
    list_nonexclusive_queues,
    probe_other_queues,
    read_logged_refusals,
)
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.traffic.lag_run import read_definitions, run_poll_now
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(1200)]
# Enabling the log exchange disables the default log file.
CONFIG = "log.exchange = true\nlog.exchange.level = warning\ncollect_statistics_interval = 500\nlog.file = node.log"
OLD_HOSTNAME, NEW_HOSTNAME = "app-7d9f8b6c5d-x2k4p", "app-5c6b47f9d8-qw7zn"


@pytest.fixture(params=["3.10", "4.2", "4.3"])
def rabbit(request, tmp_path):
    for app in APPLICATIONS.values():
        install_program(app.commands[0][0])
    with run_own_broker(request.param, tmp_path / "node", config=CONFIG, plugins=["rabbitmq_event_exchange"]) as node:
        node.api("PUT", f"vhosts/{VHOST}", {})
        node.api("PUT", f"permissions/{VHOST}/{node.username}", dict.fromkeys(PERMISSIONS, ".*"))
        node.api("PUT", f"queues/{VHOST}/work", {"durable": True})
        for user, app in APPLICATIONS.items():
            node.api("PUT", f"users/{user}", {"password": "secret", "tags": ""})
            node.api("PUT", f"permissions/{VHOST}/{user}", dict(zip(PERMISSIONS, app.permissions, strict=True)))
        yield node


@pytest.fixture
def watched(rabbit, monkeypatch):
    monkeypatch.setattr("brokers.access.usage.session.FLUSH_MS", 100)
    monkeypatch.setattr("brokers.access.usage.sampler.EVERY_MS", 1000)
    broker = register_test_broker(rabbit)
    Broker.objects.filter(pk=broker.pk).update(prometheus_urls=rabbit.prometheus, budget_percent=100)
    broker.refresh_from_db()
    wait_until(lambda: run_poll_now(broker.pk) and broker.snapshots.exists(), 60, "the first poll")
    return broker


def keep_observing(broker):
    """Poll until the broker's statistics and the listener have caught up with the applications."""
    for _ in range(3):
        time.sleep(4)
        run_poll_now(broker.pk)
        read_definitions(broker.pk)


def start_review(broker, name):
    review = lifecycle.start_review(broker, lifecycle.NewReview(name, VHOST, "", None, 30), "ana")
    return review, {user: review.entries.get(user=user) for user in APPLICATIONS}


def age_evidence(days):
    CoveredPeriod.objects.update(from_ms=F("from_ms") - days * DAY_MS)
    Observation.objects.update(first_ms=F("first_ms") - days * DAY_MS)


def apply_recommended_suggestions(broker):
    """Return a description of each user's suggestion and its evidence, to explain a refusal."""
    review, entries = start_review(broker, "After eight days")
    evidence = {}
    for user, entry in entries.items():
        suggestion = entry.snapshot.suggestion
        rows = Observation.objects.filter(user=user).values_list("operation", "kind", "name", "detail")
        evidence[user] = "\n  ".join([f"{user}: {suggestion}", *sorted({" ".join(row) for row in rows})])
        if suggestion.is_recommended:
            decisions.record_decision(review, entry.pk, decisions.DecisionInput(Decision(suggestion.action)), "ana")
    apply(decisions.create_plan_from_decisions(review, "ana"))
    return evidence


def read_findings(broker):
    findings = filter_findings_by_vhost(wait_for_findings(get_cached_permission_index(broker).value, 120), VHOST)
    return {one.user: f"{one.code}: {one.says}" for one in findings if one.code in {"other_queues", "everything"}}


def read_patterns(rabbit):
    rows = rabbit.api("GET", f"vhosts/{VHOST}/permissions")
    return {row["user"]: tuple(row[name] for name in PERMISSIONS) for row in rows}


def print_remaining_access(patterns, allowed, findings):
    for user in APPLICATIONS:
        print(f"\n{user}")
        for name, pattern in zip(PERMISSIONS, patterns[user], strict=True):
            print(f"  {name:10} {pattern}")
        for operation, queues in allowed[user].items():
            if queues:
                print(f"  can {operation:6} {', '.join(queues)}")
        print(f"  finding    {findings.get(user, 'none')}")
    for operation in OPERATIONS:
        count = sum(bool(queues[operation]) for queues in allowed.values())
        print(f"{count} of {len(allowed)} users can still {operation} another application's queue.")


def test_applications_keep_working_and_remaining_access_has_findings(rabbit, watched, tmp_path, caplog):
    # pika would log each refused probe.
    caplog.set_level("ERROR", "pika.channel")
    # Redeclaring an object emits no event, so existing topology leaves Warren the least evidence.
    with Deployment(rabbit, tmp_path / "first", OLD_HOSTNAME).running() as apps:
        assert not (unfinished := apps.wait_for_work()), unfinished
    enable_listener(watched)
    with listen_in_background():
        wait_for_listener(watched)
        with Deployment(rabbit, tmp_path / "observed", OLD_HOSTNAME).running() as apps:
            assert not (unfinished := apps.wait_for_work()), unfinished
            keep_observing(watched)
            _, early = start_review(watched, "After a minute")
            premature = [user for user, entry in early.items() if entry.snapshot.suggestion.is_recommended]
            age_evidence(days=8)
            evidence = apply_recommended_suggestions(watched)
        with Deployment(rabbit, tmp_path / "narrowed", NEW_HOSTNAME, fails=True).running() as apps:
            unfinished = apps.wait_for_work()
            keep_observing(watched)
            findings, queues = read_findings(watched), list_nonexclusive_queues(rabbit)
    refusals = read_logged_refusals(rabbit, tmp_path / "node")
    patterns, allowed = read_patterns(rabbit), probe_other_queues(rabbit, queues)

    (tmp_path / "evidence.txt").write_text("\n".join(evidence.values()))
    narrowed = [user for user, app in APPLICATIONS.items() if patterns[user] != app.permissions]
    exposed = [user for user in APPLICATIONS if any(allowed[user].values())]
    print_remaining_access(patterns, allowed, findings)
    print(
        f"RabbitMQ {rabbit.version}: {len(narrowed)} of {len(APPLICATIONS)} users narrowed, {len(refusals)} refusals, "
        f"{len(exposed)} users with access to other applications' queues, {len(queues)} queues probed."
    )
    refused = [text for user, text in evidence.items() if any(f"user '{user}'" in line for line in refusals)]
    print(*refusals, *refused, unfinished, sep="\n")
    assert refusals == []
    assert not unfinished
    assert premature == []
    # Recommending nothing would also cause no refusals.
    assert [user for user in APPLICATIONS if set(patterns[user]) == {".*"}] == []
    assert [user for user in exposed if user not in findings] == []
