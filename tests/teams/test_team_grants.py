"""Grants, tokens and single sign-on groups that are limited to a team's queues."""

import pytest
from django.core.management import CommandError, call_command

from brokers.messages.tap.firehose import TapTarget
from brokers.metrics.series.metrics import Kind
from brokers.teams.models import Team
from brokers.teams.storage import delete_team, update_queue_profile
from brokers.teams.teams_file import validate_team_import
from dashboard.accounts import members, tokens
from dashboard.accounts.audit import ActionSource, Actor
from dashboard.accounts.models import Permission, Role, User
from dashboard.accounts.rights import load_rights
from dashboard.accounts.sso.models import GroupMapping, Identity
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.messages.actions.tap import TapRequest, TapSession
from tests.shell.api.conftest import make_api_client
from tests.support.builders import append_snapshot, make_user
from tests.support.warren.pages import Page, signed_in
from tests.teams.conftest import make_dead_letter_queue

QUEUES = ("pay.capture", "pay.refund", "ship.labels", "mail", "failed-payments", "failed-all")
PAYMENTS = {"pay.capture", "pay.refund"}


@pytest.fixture
def payments(prod):
    Team.objects.create(name="Shipping", queues=[{"name": "ship.*"}])
    return Team.objects.create(name="Payments", queues=[{"name": "pay.*"}])


def list_readable(user, broker):
    rights = load_rights(user)
    return {queue for queue in QUEUES if rights.has_permission(Permission.PEEK, broker.pk, "shop", queue)}


def authenticate(user, role=Role.ADMINISTRATOR, team=None):
    return tokens.authenticate_token(tokens.create_token(user, "test", role=role, team=team)[0])


def test_member_is_a_viewer_except_on_the_teams_queues(prod, payments):
    user = make_user()
    members.grant_role(user, Role.OPERATOR, prod, "shop", [Permission.PEEK], payments)
    rights = load_rights(user)
    # A shared dead-letter queue isn't the team's, although some of its messages are.
    assert list_readable(user, prod) == PAYMENTS
    assert (rights.get_role(prod.pk, "shop"), rights.get_role(prod.pk, "hr")) == (Role.VIEWER, None)
    assert not rights.has_permission(Permission.PEEK, prod.pk, "shop")
    assert not rights.has_permission(Permission.PEEK, prod.pk, "hr", "pay.capture")
    assert not rights.has_permission(Permission.PURGE, prod.pk, "shop", "pay.capture")


def test_change_of_owner_applies_to_rights_that_are_already_loaded(prod, payments):
    user = make_user()
    members.grant_role(user, Role.OPERATOR, None, "", [Permission.PEEK], payments)
    rights = load_rights(user)
    assert rights.has_permission(Permission.PEEK, prod.pk, "shop", "pay.refund")
    update_queue_profile(prod, "shop", "pay.refund", {"team": Team.objects.get(name="Shipping")}, "test")
    assert not rights.has_permission(Permission.PEEK, prod.pk, "shop", "pay.refund")
    assert list_readable(user, prod) == {"pay.capture"}


@pytest.mark.parametrize(
    ("name", "sources", "is_readable"),
    [
        ("dlq.pay.capture", ["pay.capture"], True),
        ("failed_pay.capture_1", ["pay.capture", "pay.refund"], True),
        ("pay.failed", ["pay.capture", "ship.labels"], True),
        # Other applications may publish to it, or it has messages from a source that is gone.
        ("error", ["pay.capture"], False),
        ("dlq.prepay.capture", ["pay.capture"], False),
        ("dlq.pay.capture", ["pay.capture", "ship.labels"], False),
        ("ship.dlq.pay.capture", ["pay.capture"], False),
    ],
)
def test_source_queues_give_access_only_to_a_queue_that_is_named_after_one(prod, payments, name, sources, is_readable):
    append_snapshot(prod, {Kind.QUEUE: [make_dead_letter_queue(name, *sources)]})
    user = make_user()
    members.grant_role(user, Role.OPERATOR, None, "", [Permission.PEEK], payments)
    assert load_rights(user).has_permission(Permission.PEEK, prod.pk, "shop", name) == is_readable


def test_queue_page_says_when_its_owners_roles_dont_cover_it(prod, payments):
    user = make_user()
    members.grant_role(user, Role.OPERATOR, None, "", [Permission.PEEK], payments)
    url, hint = f"/brokers/{prod.pk}/queue", "cover this queue only if it is assigned"
    assert hint in Page.open(signed_in(user), url, vhost="shop", name="failed-payments").text
    update_queue_profile(prod, "shop", "failed-payments", {"team": payments}, "test")
    assert hint not in Page.open(signed_in(user), url, vhost="shop", name="failed-payments").text
    assert list_readable(user, prod) == PAYMENTS | {"failed-payments"}


def test_dialog_names_the_team_with_the_messages_and_the_team_with_access(prod, payments):
    Team.objects.create(name="Platform", queues=[{"name": "failed-*"}])
    preview = Preview(DestructiveAction.REPLAY, (prod,), None, "", vhost="shop", queue="failed-payments")
    assert preview.owner_note == "Owned by teams Payments, Platform."


def test_pruning_never_deletes_a_teams_roles(payments):
    assert validate_team_import([], prune=True) == []
    members.grant_role(make_user(), Role.OPERATOR, None, "", [], payments)
    [error] = validate_team_import([], prune=True)
    assert error.startswith("Payments: name: Roles or tokens are limited to this team.")


def test_tap_covers_only_a_queue_and_ends_with_its_ownership(prod, payments, clock):
    user = make_user()
    members.grant_role(user, Role.OPERATOR, None, "", [Permission.PEEK], payments)
    actor = Actor(load_rights(user), ActionSource.PAGE, user.username)
    queue, exchange = (
        TapSession(actor, TapRequest(prod, TapTarget("shop", kind, "pay.refund")), lambda: load_rights(user))
        for kind in ("queue", "exchange")
    )
    clock.advance(1)
    assert (queue.has_access(), exchange.has_access()) == (True, False)
    update_queue_profile(prod, "shop", "pay.refund", {"team": Team.objects.get(name="Shipping")}, "test")
    clock.advance(1)
    assert not queue.has_access()


def test_limit_replaces_a_wider_grant_and_ends_with_its_team(prod, payments):
    user = make_user()
    for team in (None, payments, Team.objects.get(name="Shipping")):
        members.grant_role(user, Role.OPERATOR, prod, "", [Permission.PEEK], team)
    assert list_readable(user, prod) == PAYMENTS | {"ship.labels"}
    delete_team(payments)
    assert list_readable(user, prod) == {"ship.labels"}


def test_token_never_exceeds_its_owner_or_its_team(prod, payments):
    administrator, member = make_user(None, Role.ADMINISTRATOR), make_user()
    members.grant_role(member, Role.OPERATOR, None, "", [Permission.PEEK], payments)
    limited = authenticate(administrator, team=payments)
    assert list_readable(limited, prod) == PAYMENTS
    assert load_rights(limited).get_role() == Role.VIEWER
    assert not load_rights(limited).has_permission(Permission.CLOSE, prod.pk, "shop", "pay.refund")
    assert list_readable(authenticate(member), prod) == PAYMENTS
    assert list_readable(authenticate(member, team=payments), prod) == PAYMENTS
    assert list_readable(authenticate(member, team=Team.objects.get(name="Shipping")), prod) == set()
    assert list_readable(authenticate(member, Role.VIEWER), prod) == set()
    assert list_readable(authenticate(make_user(None, Role.VIEWER), team=payments), prod) == set()


def test_every_interface_grants_the_same(prod, payments):
    administrator = make_user(None, Role.ADMINISTRATOR)
    api = make_api_client(administrator)
    by_page, by_api, by_command, by_group = (make_user() for _ in range(4))
    times = dict.fromkeys(("confirmed_at", "checked_at"), by_group.date_joined)
    Identity.objects.create(user=by_group, issuer="x", subject="x", groups=["pay"], **times)
    grant = {"role": "operator", "permissions": ["look"], "team_id": payments.pk}
    form = {"role": "operator", "may": "look", "team": payments.pk}
    signed_in(administrator).post(f"/settings/members/{by_page.pk}/grants", form)
    assert api.call("POST", f"/members/{by_api.pk}/grants", grant).json()["team_id"] == payments.pk
    call_command("user", "grant", by_command.username, "--role=operator", "--may=look", "--team=payments")
    assert api.status("/sso/mappings", "POST", {"group": "pay", **grant}) == 200
    added = api.call("POST", "/members", {"username": "robot", "kind": "service", "grant": grant}).json()
    for user in (by_page, by_api, by_command, by_group, User.objects.get(pk=added["id"])):
        user.refresh_from_db()
        assert list_readable(user, prod) == PAYMENTS
    page = Page.open(signed_in(administrator), f"/settings/members/{by_group.pk}")
    assert "operator of team Payments’s queues on all brokers" in page.text.replace("Operator", "operator")
    # Joining the team is a separate mapping.
    assert not by_group.teams.exists()
    assert api.status("/sso/mappings", "POST", {"group": "pay", "team_id": payments.pk}) == 200
    assert (GroupMapping.objects.count(), by_group.teams.get()) == (2, payments)


@pytest.mark.parametrize(("role", "permission"), [("administrator", "look"), ("operator", "close")])
def test_only_an_operators_message_permissions_can_be_limited(payments, role, permission):
    administrator, user = make_user(None, Role.ADMINISTRATOR), make_user()
    grant = {"role": role, "permissions": [permission], "team_id": payments.pk}
    assert make_api_client(administrator).status(f"/members/{user.pk}/grants", "POST", grant) == 422
    form = {"role": role, "may": permission, "team": payments.pk}
    assert signed_in(administrator).post(f"/settings/members/{user.pk}/grants", form).status_code == 422
    with pytest.raises(CommandError, match="limited to a team"):
        call_command("user", "grant", user.username, f"--role={role}", f"--may={permission}", "--team=Payments")
    assert not user.grants.exists()
