"""A restore keeps revocations and audit entries."""

import shutil
from pathlib import Path

import pytest
from allauth.mfa.models import Authenticator
from allauth.mfa.totp.internal.auth import TOTP
from django.db.models import F
from django.test import Client

from brokers.teams.models import Membership, Team
from dashboard.accounts import invitations, members
from dashboard.accounts.models import AuditChange, AuditEntry, Grant, User
from dashboard.accounts.sso.models import GroupMapping, Identity
from dashboard.accounts.sso.sync import sync_member_access
from dashboard.audit_log.due_check import get_unforwarded_entries
from dashboard.install.backup.models import RolledBackAccess
from tests.install.backup.commands import add_user, create_token, is_accepted, run, store_secrets
from tests.install.backup.conftest import on_both_engines, use_database
from tests.support.builders import make_broker
from tests.support.servers.postgres import Postgres

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("database")]


@pytest.fixture(autouse=True)
def _keep_backups_in_a_temporary_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def get_recovery_codes(user: User):
    return Authenticator.objects.get(user__username=user.username, type="recovery_codes").wrap()


@on_both_engines
@pytest.mark.parametrize("order", [["monday"], ["sunday", "monday", "sunday", "monday"]], ids=["once", "repeated"])
def test_every_kind_of_revocation_is_kept(order: list[str]) -> None:
    run("backup", "sunday")
    users = {name: add_user(name) for name in ("deactivated", "deleted", "lowered", "ungranted", "password")}
    add_user("purger", "operator", "--may", "look,purge")
    reset, recovering, sso = store_secrets(), store_secrets(), store_secrets()
    invitation = invitations.create_invitation(members.create_user("invited", User.Kind.LOCAL))
    Membership.objects.create(user=users["lowered"], team=Team.objects.create(name="Payments", changed_ms=1))
    GroupMapping.objects.create(group="former", role="administrator")
    GroupMapping.objects.create(group="staff", role="operator", permissions=["purge"])
    dead, alive = (
        [create_token(name) for name in ("root", "deactivated", "deleted", sso.username)],
        create_token("root"),
    )
    browser = Client()
    browser.force_login(User.objects.get(username="root"))
    assert all(map(is_accepted, dead))
    run("backup", "monday")

    run("token", "revoke", dead[0])
    run("user", "deactivate", "deactivated")
    members.delete_user(users["deleted"])
    run("user", "grant", "lowered", "--role", "operator", "--may", "look")
    run("user", "grant", "purger", "--role", "operator", "--may", "look")
    members.revoke_grant(users["ungranted"].grants.get())
    password = run("user", "password", "password")
    run("reset_second_factor", reset.username)
    used, *unused = get_recovery_codes(recovering).get_unused_codes()
    assert get_recovery_codes(recovering).validate_code(used)
    invitations.accept_invitation(invitations.find_invitation(invitation), "a chosen password")
    Membership.objects.all().delete()
    GroupMapping.objects.filter(group="former").delete()
    GroupMapping.objects.update(role="viewer", permissions=[])
    Identity.objects.filter(user=sso).update(revoked=True, sealed_refresh_token=b"")
    sync_member_access(sso.identity.pk)
    roles = run("user", "list")

    for name in order:
        output = run("restore", name, "--replace")
        assert not any(map(is_accepted, dead))
        assert not any(b"gAAAAA" in bytes(row.item) for row in RolledBackAccess.objects.all())
    assert is_accepted(alive)
    assert run("user", "list") == roles
    assert User.objects.get(username="password").check_password(password)
    assert not Authenticator.objects.filter(user=reset).exists()
    assert get_recovery_codes(recovering).get_unused_codes() == unused
    assert invitations.find_invitation(invitation) is None
    assert not Membership.objects.exists()
    assert list(GroupMapping.objects.values_list("group", "role")) == [("staff", "viewer")]
    assert Identity.objects.filter(user=sso, revoked=True, sealed_refresh_token=b"").exists()
    assert "_auth_user_id" not in browser.session
    assert dead[0][:12] in output.partition("Still revoked")[2]
    assert ("Access that returns" in output) == (len(order) > 1)


def test_revocations_are_undone_only_on_request() -> None:
    token = create_token("root")
    run("backup", "monday")
    run("token", "revoke", token)
    run("user", "password", "root")
    returned = run("restore", "monday", "--replace", "--undo-revocations").partition("Access that returns")[2]
    assert token[:12] in returned
    assert "password of root" in returned
    assert is_accepted(token)
    assert AuditEntry.objects.latest("id").intent["undo_revocations"]


def test_deleted_broker_returns_with_its_grants() -> None:
    shop = make_broker("shop")
    add_user("ann", "viewer", "--broker", "shop")
    run("backup", "monday")
    shop.delete()
    assert "ann as viewer on shop" in run("restore", "monday", "--replace").partition("Access that returns")[2]
    assert Grant.objects.filter(broker__name="shop").exists()


@on_both_engines
def test_the_only_administrator_is_kept_even_if_newer_than_the_backup() -> None:
    run("backup", "monday")
    password = run("user", "add", "successor", "--role", "administrator")
    TOTP.activate(User.objects.get(username="successor"), "FAKE" * 8)
    run("user", "deactivate", "root")
    assert "Kept as administrators" in run("restore", "monday", "--replace")
    administrator = members.get_local_administrators().get()
    assert administrator.check_password(password)
    assert Authenticator.objects.get().user == administrator


@on_both_engines
def test_audit_entries_keep_their_ids_details_and_forwarding_state() -> None:
    run("backup", "monday")
    add_user("ann")
    AuditEntry.objects.update(forwarded_version=F("finished_at"))
    run("user", "grant", "ann", "--role", "viewer")
    run("backup", "tuesday")
    changes = list(AuditChange.objects.values_list("entry", "before", "after"))
    assert changes
    for name in ("monday", "tuesday", "monday"):
        before = list(AuditEntry.objects.values())
        run("restore", name, "--replace")
        newest, *rest = AuditEntry.objects.values()
        assert (newest["id"], rest) == (before[0]["id"] + 1, before)
    assert list(AuditChange.objects.values_list("entry", "before", "after")) == changes
    assert [entry.action for entry in get_unforwarded_entries()] == [*["backup.restore"] * 3, "user.grant"]


@pytest.mark.parametrize("started_once", [False, True])
def test_new_machine_learns_revocations_from_a_newer_backup(empty_file: Path, started_once: bool) -> None:
    there, here = create_token("root"), create_token("root")
    run("backup", "monday")
    run("token", "revoke", there)
    add_user("ann")
    newer, password = create_token("ann"), run("user", "password", "root")
    run("backup", "tuesday")
    forwarded = dict(AuditEntry.objects.values_list("id", "at"))
    with use_database(str(shutil.copyfile(empty_file, "new.sqlite3"))):
        if started_once:
            add_user("root")
        assert "no record of what happened after the backup" in run("restore", "monday", "--replace")
        assert is_accepted(there)
        run("token", "revoke", here)
        assert all(forwarded.get(pk, at) == at for pk, at in AuditEntry.objects.values_list("id", "at"))
        for name in ("tuesday", "monday", "tuesday"):
            run("restore", name, "--replace")
            assert [*map(is_accepted, (there, here, newer))] == [False, False, name == "tuesday"]
            assert User.objects.get(username="root").check_password(password)
        assert AuditEntry.objects.count() == len(forwarded) + 5 + started_once
        path = f"/api/v1/audit/{AuditEntry.objects.latest('id').pk}"
        assert Client().get(path, headers={"Authorization": f"Bearer {newer}"}).json()["action"] == "backup.restore"


def test_moving_again_keeps_the_revocations_of_the_target(postgres: Postgres) -> None:
    url, revoked = postgres.create_database(), create_token("root")
    run("move-to", url)
    with use_database(url):
        run("token", "revoke", revoked)
    newer = create_token("root")
    run("move-to", url, "--replace")
    with use_database(url):
        assert (is_accepted(revoked), is_accepted(newer)) == (False, True)
        assert AuditEntry.objects.get(action="user.api_token.revoke").intent["previous_id"]


def test_lowered_role_does_not_return_with_a_deleted_broker() -> None:
    shop = make_broker("shop")
    add_user("ann", "administrator", "--broker", "shop")
    run("backup", "monday")
    run("user", "grant", "ann", "--role", "viewer", "--broker", "shop")
    shop.delete()
    run("restore", "monday", "--replace")
    assert not Grant.objects.filter(user__username="ann", role="administrator").exists()


def test_access_can_be_revoked_while_it_is_rolled_back() -> None:
    run("backup", "sunday")
    add_user("ann", "administrator")
    tokens = [create_token("ann"), create_token("root"), create_token("root")]
    run("backup", "monday")
    run("restore", "sunday", "--replace")
    add_user("ann")
    run("user", "deactivate", "ann")
    run("token", "revoke", tokens[1][:12])
    run("restore", "monday", "--replace")
    assert not User.objects.filter(username="ann", is_active=True).exists()
    assert [*map(is_accepted, tokens)] == [False, False, True]
