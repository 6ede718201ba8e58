"""A role or permission on one broker or vhost allows nothing anywhere else."""

from contextlib import nullcontext

import pytest
from django.http import Http404, HttpResponse

from brokers.access.models import Plan
from brokers.core.clock import DAY_MS, now_ms
from brokers.findings.silences.periods import SilenceError
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts import guards
from dashboard.accounts.audit import ActionSource, Actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.operation_permissions import can_run_operation, list_allowed_operations
from dashboard.accounts.rights import Permission, Rights, Role, Scope
from dashboard.alerts.actions.alerts import SilenceDocument, create_silence
from dashboard.operations.actions.operations import audit_operation, require_permission
from tests.alerts.rows import make_rule
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db
PURGE = frozenset({Permission.PURGE})
NAMES = ["queue.purge", "queue.declare", "federation_upstream.set"]


def build_actor(*scopes: Scope) -> Actor:
    return Actor(Rights(scopes=frozenset(scopes)), ActionSource.API, "noor")


def test_offered_operations_are_exactly_the_permitted_ones():
    shop, values = make_broker(), {"vhost": "a", "name": "orders"}
    for scope, allowed in (
        (Scope(Role.ADMINISTRATOR, shop.pk), NAMES),
        (Scope(Role.ADMINISTRATOR, shop.pk, "a"), NAMES[:2]),
        (Scope(Role.ADMINISTRATOR, shop.pk, "*"), NAMES[:2]),
        (Scope(Role.ADMINISTRATOR, shop.pk, "b"), []),
        (Scope(Role.ADMINISTRATOR, shop.pk + 1), []),
        (Scope(Role.OPERATOR, shop.pk, "a", PURGE), NAMES[:1]),
        (Scope(Role.OPERATOR, shop.pk), []),
        (Scope(Role.VIEWER, shop.pk, "a", PURGE), []),
    ):
        actor = build_actor(scope)
        assert [one.name for one in list_allowed_operations(actor.rights, shop.pk, "a", "orders", NAMES)] == allowed, (
            scope
        )
        for name in NAMES:
            with nullcontext() if name in allowed else pytest.raises(RefusedError):
                require_permission(actor, shop, name, OPERATIONS[name], values)
            with (
                nullcontext() if name in allowed else pytest.raises(RefusedError),
                audit_operation(actor, shop, name, OPERATIONS[name], values),
            ):
                assert name in allowed
    assert set(AuditEntry.objects.values_list("broker", "vhost")) == {(shop.pk, "a")}


def test_grant_on_every_vhost_does_not_cover_the_whole_broker():
    shop = make_broker()
    actor = build_actor(Scope(Role.ADMINISTRATOR, shop.pk, "*"))
    assert list_allowed_operations(actor.rights, shop.pk, "", "orders", NAMES) == ()
    assert not can_run_operation(actor.rights, OPERATIONS["connection.close"], shop.pk)
    with pytest.raises(RefusedError):
        require_permission(actor, shop, "connection.close", OPERATIONS["connection.close"], {"name": "worker"})
    with pytest.raises(RefusedError):
        guards.require_permission(actor.rights, Permission.CLOSE, shop)
    with pytest.raises(RefusedError):
        guards.get_broker_and_require_role(actor.rights, shop.pk, Role.VIEWER)
    assert (
        guards.get_broker_and_require_role(build_actor(Scope(Role.VIEWER, shop.pk)).rights, shop.pk, Role.VIEWER)
        == shop
    )


def test_permission_check_ignores_other_brokers_and_grants_without_the_permission():
    scopes = Scope(Role.OPERATOR, 1, "a", PURGE), Scope(Role.OPERATOR, 1, "b"), Scope(Role.OPERATOR, 2, "c", PURGE)
    rights = build_actor(*scopes).rights
    assert [vhost for vhost in "abc" if rights.has_permission(Permission.PURGE, 1, vhost)] == ["a"]


def test_token_limited_to_a_broker_and_role_gets_nothing_more():
    rights = build_actor(Scope(Role.ADMINISTRATOR), Scope(Role.VIEWER, 2)).rights.restrict_to_role(Role.OPERATOR, 1)
    assert rights.scopes == {Scope(Role.OPERATOR, 1, "", frozenset(Permission))}
    assert rights.restrict_to_role(Role.VIEWER).only_broker_id == 1


def test_refusal_does_not_name_a_hidden_broker_or_vhost():
    shop, hidden = make_broker("shop"), make_broker("secret")
    rights = build_actor(Scope(Role.VIEWER, shop.pk, "a")).rights
    for target in ((hidden,), (shop, "secret")):
        assert "secret" not in guards.describe_missing_role(rights, Role.OPERATOR, *target)
        assert "secret" not in guards.describe_missing_permission(rights, Permission.PURGE, *target)


def test_access_plan_is_found_only_through_its_own_broker():
    shop = make_broker()
    for plan in [Plan.objects.create(broker=shop, edits=[], preview={}, made_ms=0) for _ in range(2)]:
        assert guards.get_plan_or_404(shop, plan.pk) == plan
        with pytest.raises(Http404):
            guards.get_plan_or_404(make_broker(), plan.pk)


def test_administrator_of_one_broker_is_not_a_global_administrator(rf):
    view = guards.require_global_admin(lambda request, *parts, end: HttpResponse([request.path, *parts, end]))
    allowed, refused = rf.get("/"), rf.get("/")
    allowed.user = make_user("ana", Role.ADMINISTRATOR)
    refused.user = make_user("noor", Role.OPERATOR, (Role.ADMINISTRATOR, make_broker()))
    assert view(allowed, "a", end="b").text == "/ab"
    with pytest.raises(RefusedError):
        view(refused, end="")


def test_silence_cannot_reveal_a_rule_of_another_broker_or_vhost():
    shop = make_broker("shop")
    actor = build_actor(Scope(Role.OPERATOR, shop.pk, "a"))

    def silence(rule):
        fields = {"rule_id": rule.pk, "broker_id": shop.pk, "vhost": "a"}
        return create_silence(actor, SilenceDocument(reason="Deploy", ends_ms=now_ms() + DAY_MS, **fields))

    assert silence(make_rule("Everywhere")).rule.name == "Everywhere"
    for rule in (make_rule(broker="other"), make_rule(broker="shop", vhost="b")):
        with pytest.raises(SilenceError, match="no such rule"):
            silence(rule)


def test_global_operator_can_silence_a_rule_on_all_brokers():
    rule = make_rule()
    document = SilenceDocument(reason="Deploy", ends_ms=now_ms() + DAY_MS, rule_id=rule.pk)
    assert create_silence(build_actor(Scope(Role.OPERATOR)), document).rule == rule


def test_vhost_filter_follows_the_role_on_each_broker():
    rights = build_actor(Scope(Role.VIEWER, 1), Scope(Role.VIEWER, 2, "a")).rights
    visible = [list(filter(rights.build_vhost_predicate_for_role(broker_id), "ab")) for broker_id in (1, 2, 3)]
    assert visible == [["a", "b"], ["a"], []]


def test_refusal_names_the_scope_and_the_users_role_there():
    shop = make_broker("shop")
    rights = build_actor(Scope(Role.VIEWER, shop.pk, "a")).rights
    with pytest.raises(RefusedError, match=r"on vhost a of shop .* Your role is viewer"):
        guards.require_permission(rights, Permission.PURGE, shop, "a")
    with pytest.raises(RefusedError, match=r"on all brokers .* You don't have this role"):
        guards.require_permission(rights, Permission.PURGE, None)
