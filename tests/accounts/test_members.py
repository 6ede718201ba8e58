"""Adding and changing members, while always keeping one global administrator."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import IntegrityError, connection, transaction
from django.test import Client

from brokers.registry import slots
from brokers.registry.slots import ObjectName
from dashboard.accounts import members, tokens
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import Grant, Permission, Role, User
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def _withdraw(user: User) -> None:
    members.revoke_grant(user.grants.get(broker=None))


def _demote(user: User) -> None:
    members.grant_role(user, Role.OPERATOR, None)


CHANGES = [_withdraw, _demote, members.deactivate_user, members.delete_user]


@pytest.mark.parametrize("change", CHANGES)
def test_last_global_administrator_cannot_be_removed(change: Callable[[User], None]) -> None:
    user = make_user("mara", Role.ADMINISTRATOR)
    make_user("broker-admin", (Role.ADMINISTRATOR, make_broker()))
    asleep = make_user("asleep", Role.ADMINISTRATOR)
    members.deactivate_user(asleep)
    with pytest.raises(
        members.LastAdministratorError, match="Give this role to another member who has a password first"
    ):
        change(user)
    user = User.objects.get(username="mara")
    assert user.is_active
    assert user.grants.get().role == Role.ADMINISTRATOR


@pytest.mark.parametrize("change", CHANGES)
def test_one_of_two_administrators_can_be_removed(change: Callable[[User], None]) -> None:
    user = make_user("mara", Role.ADMINISTRATOR)
    make_user("noor", Role.ADMINISTRATOR)
    change(user)
    assert members.count_local_administrators() == 1


@pytest.mark.django_db(transaction=True)
def test_concurrent_deactivations_keep_one_administrator() -> None:
    for name in ("mara", "noor"):
        make_user(name, Role.ADMINISTRATOR)
    together = threading.Barrier(2)

    def go(name: str) -> str:
        user = User.objects.get(username=name)
        together.wait()
        try:
            members.deactivate_user(user)
        except members.LastAdministratorError:
            return "stayed"
        finally:
            connection.close()
        return "went"

    with ThreadPoolExecutor(2) as pool:
        assert sorted(pool.map(go, ("mara", "noor"))) == ["stayed", "went"]
    assert members.count_local_administrators() == 1


def test_reactivation_does_not_restore_sessions_or_tokens(client: Client) -> None:
    user, other = make_user("mara", Role.VIEWER), make_user("noor", Role.VIEWER)
    client.force_login(user)
    others = Client()
    others.force_login(other)
    token, _ = tokens.create_token(user, "script")
    members.deactivate_user(user)
    assert client.get("/account/tokens").status_code == 302
    members.activate_user(user)
    assert client.get("/account/tokens").status_code == 302
    assert tokens.authenticate_token(token) is None
    assert others.get("/account/tokens").status_code == 200


def test_new_member_gets_a_temporary_password() -> None:
    broker = make_broker("shop")
    user, password = members.add_member("ines", Role.OPERATOR, broker, "tenant-*")
    assert user.check_password(password)
    assert user.must_change_password
    assert password not in user.password
    assert [describe_grant(grant) for grant in user.grants.all()] == ["operator on shop, vhosts tenant-*"]


def test_member_is_not_created_if_granting_fails() -> None:
    with pytest.raises(IntegrityError), transaction.atomic():
        members.add_member("ines", Role.OPERATOR, None, "tenant-*")
    assert not User.objects.exists()


def test_new_role_replaces_the_existing_one() -> None:
    broker, user = make_broker("shop"), make_user("mara")
    members.grant_role(user, Role.VIEWER, broker, "a*")
    members.grant_role(user, Role.OPERATOR, broker, "a*")
    members.grant_role(user, Role.VIEWER, broker)
    assert sorted(describe_grant(grant) for grant in user.grants.all()) == [
        "operator on shop, vhosts a*",
        "viewer on shop",
    ]


def test_message_permissions_are_stored_for_operators_only() -> None:
    user, _ = make_user("mara"), make_user("noor", Role.ADMINISTRATOR)
    for role, kept in (
        (Role.OPERATOR, {Permission.REPLAY}),
        (Role.ADMINISTRATOR, set()),
        (Role.OPERATOR, {Permission.REPLAY}),
    ):
        members.grant_role(user, role, None, permissions={Permission.REPLAY})
        assert user.grants.get().extra_permissions == kept
    # Granting a role again replaces its permissions.
    members.grant_role(user, Role.OPERATOR, None)
    assert user.grants.get().extra_permissions == set()


def test_vhost_pattern_matches_only_existing_vhosts() -> None:
    broker, other = make_broker("shop"), make_broker("other")
    names = ["/", "tenant-a", "tenant-b", "Tenant-c", "gone-tenant", "tenant-gone"]
    slots.assign_object_ids(broker, "vhost", [ObjectName("", name) for name in names], 1)
    slots.assign_object_ids(other, "vhost", [ObjectName("", "tenant-elsewhere")], 1)
    slots.save_object_details_and_deletions(broker, "vhost", {}, {names.index("tenant-gone"): 5})
    assert members.find_matching_vhosts(broker, "tenant-*") == (["tenant-a", "tenant-b"], 5)


def test_database_rejects_a_vhost_pattern_without_a_broker() -> None:
    with pytest.raises(IntegrityError), transaction.atomic():
        Grant.objects.create(user=make_user(), role=Role.VIEWER, vhost_pattern="*")
