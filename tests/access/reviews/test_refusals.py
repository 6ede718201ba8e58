"""What Warren reports, and to whom, after a plan has taken access away."""

import pytest
from msgspec.structs import replace

from brokers.access.models import Plan
from brokers.access.usage import coverage
from brokers.access.usage.operations import AMQP_091, UsageSource
from brokers.access.usage.store import ActivityKey
from brokers.core.clock import now_ms
from brokers.core.severity import Severity
from brokers.detection.detectors.narrowing import find_access_problems
from brokers.findings.faults import ACCESS_REFUSED
from brokers.findings.finding import Finding
from brokers.teams.models import Team
from dashboard.accounts.models import Role
from tests.access.edits.conftest import apply
from tests.access.reviews.conftest import EVERYTHING
from tests.access.usage.conftest import observe
from tests.problems.cluster import Cluster, create_teams
from tests.support.builders import make_user
from tests.support.warren.detectors import build_context, store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate


def preview_undo(problem):
    return Page.open(signed_in(make_user("ana", Role.ADMINISTRATOR)), problem.links[0][1]).press("Preview undo")


def test_refusal_notifies_the_owner_and_the_appliers_team_or_else_the_fallback(db, clock, settings):
    settings.PUBLIC_URL = "https://warren.example.org"
    cluster = Cluster(clock)
    create_teams()
    Team.objects.get(name__iexact="ship").members.add(make_user("ana", Role.ADMINISTRATOR))
    refusals = []
    for member, channel in (("ana", "ship"), ("bob", "ops")):
        refusal = Finding(
            code=ACCESS_REFUSED,
            kind="user",
            vhost="/",
            name=f"app-of-{member}",
            severity=Severity.CRITICAL,
            title="Refused",
            queues=(("/", "pay.b"),),
            links=(("Undo…", "/undo"),),
            caused_by=member,
            delay_ms=0,
        )
        refusals.append(refusal)
        store_findings(cluster.broker, "narrowing", *refusals)
        sent = cluster.run(30)
        assert set(sent) == {"pay", channel}
        assert all("Undo: https://warren.example.org/undo\n" in message.text for [message] in sent.values())
        assert not sent[channel][0].team


def test_revoked_consumer_notifies_once_it_needs_action(db, clock):
    cluster = Cluster(clock)
    create_teams()
    finding = Finding(
        code="permissions.x", kind="user", vhost="/", name="app", severity=Severity.CRITICAL, title="Revoked"
    )
    store_findings(cluster.broker, "permissions", finding)
    assert not any(cluster.run(120).values())
    store_findings(cluster.broker, "permissions", replace(finding, needs_action=True))
    [[message]] = cluster.run(120).values()
    assert message.title.startswith("Critical: Revoked")


def test_replaced_pod_is_not_a_missing_client(shop):
    broker, later_ms = shop.place.broker, now_ms() + 600_000
    shop.observe(shop.worker, "consume", "queue", "celery@old.celery.pidbox")
    edit = {"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost}
    shop.place.apply({**edit, "read": "^(orders|celery@.*)$"})
    coverage.mark_data_source_running(broker.pk, UsageSource.POLLING, later_ms, continuous=True)
    shop.observe(shop.worker, "connect", name=AMQP_091, at_ms=later_ms)
    shop.observe(shop.worker, "consume", "queue", "orders", at_ms=later_ms)
    assert "celery@old" in find_access_problems(build_context(broker, later_ms)).findings[0].detail
    shop.observe(shop.worker, "consume", "queue", "celery@new.celery.pidbox", at_ms=later_ms)
    assert find_access_problems(build_context(broker, later_ms)).findings == []


def test_deleted_user_that_still_signs_in_is_reported_and_restored_alone(shop):
    users = shop.worker, shop.legacy
    shop.place.apply(*({"operation": "delete_user", "user": user} for user in users))
    for user in users:
        shop.observe(user, "failed_sign_in", name=AMQP_091)
    [problem] = find_access_problems(build_context(shop.place.broker, now_ms())).findings
    assert (problem.name, problem.code, problem.caused_by) == (shop.worker, ACCESS_REFUSED, "tester")
    assert f"Undo: delete user {shop.worker}" in preview_undo(problem).text
    apply(Plan.objects.latest("pk"))
    assert [shop.place.row(user, shop.vhost) for user in users] == [EVERYTHING, None]
    assert find_access_problems(build_context(shop.place.broker, now_ms())).findings == []


def test_refused_routing_key_is_reported_and_undone(shop):
    edit = {"operation": "set_topic_permissions", "user": shop.worker, "vhost": shop.vhost}
    shop.place.apply({**edit, "exchange": "amq.topic", "write": "^eu"})
    shop.observe(shop.worker, "refused", "topic", "amq.topic")
    [problem] = find_access_problems(build_context(shop.place.broker, now_ms())).findings
    preview_undo(problem).press("Apply 1 change")
    assert shop.place.real.api("GET", f"users/{shop.worker}/topic-permissions") == []


def test_refusal_of_an_object_that_did_not_exist_when_planning_is_reported(shop):
    edit = {"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost}
    shop.place.apply({**edit, "configure": "^(amq|orders|exports)"})
    shop.observe(shop.worker, "refused", "queue", "retry")
    assert (
        "refused configure access to queue “retry”"
        in find_access_problems(build_context(shop.place.broker, now_ms())).findings[0].detail
    )


def test_allowing_one_refused_name_keeps_watching_the_others(shop):
    edit = {"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost}
    shop.place.apply({**edit, "configure": "^orders$", "write": "^orders$"})
    shop.observe(shop.worker, "refused", "exchange", "retry")
    shop.place.apply({**edit, "write": "^(orders|retry)$"})
    assert find_access_problems(build_context(shop.place.broker, now_ms())).findings == []
    shop.observe(shop.worker, "refused", "exchange", "errors")
    [problem] = find_access_problems(build_context(shop.place.broker, now_ms())).findings
    assert "Undo replaces the newer values" in preview_undo(problem).text
    apply(Plan.objects.latest("pk"))
    assert shop.place.row(shop.worker, shop.vhost) == EVERYTHING


@pytest.mark.parametrize(
    ("operation", "permission"), [("exchange.declare", "configure"), ("basic.publish", "write"), ("queue.bind", "read")]
)
def test_refusal_names_the_permission(shop, operation, permission):
    patterns = dict.fromkeys(EVERYTHING, "^orders$")
    shop.place.apply({"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost, **patterns})
    observe(shop.place.broker, ActivityKey(shop.worker, shop.vhost, "refused", "exchange", "retry", detail=operation))
    [problem] = find_access_problems(build_context(shop.place.broker, now_ms())).findings
    assert problem.detail.endswith(f"RabbitMQ has refused {permission} access to exchange “retry”.")
