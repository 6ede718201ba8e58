"""API tokens: hashed storage, validation, scopes and query cost."""

from datetime import timedelta
from typing import Any

import pytest
from django.db import connection
from django.utils import timezone
from pytest_django import DjangoAssertNumQueries

from dashboard.accounts import members, tokens
from dashboard.accounts.models import ApiToken, Permission, Role, User
from dashboard.accounts.rights import Rights, load_rights
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def test_token_is_not_stored_in_plaintext() -> None:
    text, row = tokens.create_token(make_user(), "ci")
    assert text.startswith("wrn_")
    assert len(text) == 4 + 43
    stored = ApiToken.objects.values().get(pk=row.pk)
    assert text not in str(stored)
    assert text[4:] not in str(stored)
    assert stored["prefix"] == text[:12]


def test_valid_token_resolves_to_its_user() -> None:
    user = make_user()
    text, _ = tokens.create_token(user, "ci")
    assert tokens.authenticate_token(text) == user


@pytest.mark.parametrize("text", ["", "wrn_", "wrn_x", "Bearer", "wrn_\ud800", "wrn_" + "a" * 43])
def test_unknown_token_resolves_to_no_user(text: str) -> None:
    tokens.create_token(make_user(), "ci")
    assert tokens.authenticate_token(text) is None


def test_modified_token_or_token_hash_cannot_authenticate() -> None:
    text, row = tokens.create_token(make_user(), "ci")
    assert tokens.authenticate_token(text[:-1] + ("a" if text[-1] != "a" else "b")) is None
    assert tokens.authenticate_token(row.digest) is None


def test_expired_or_revoked_token_is_rejected() -> None:
    user = make_user()
    expired, _ = tokens.create_token(user, "old", timezone.now() - timedelta(seconds=1))
    assert tokens.authenticate_token(expired) is None
    revoked, row = tokens.create_token(user, "gone")
    row.delete()
    assert tokens.authenticate_token(revoked) is None
    good, _ = tokens.create_token(user, "good", timezone.now() + timedelta(minutes=1))
    assert tokens.authenticate_token(good) == user
    members.deactivate_user(user)
    assert tokens.authenticate_token(good) is None


def test_last_use_is_recorded_once_a_minute(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    text, row = tokens.create_token(make_user(), "ci")
    with django_assert_num_queries(2):
        tokens.authenticate_token(text)
    row.refresh_from_db()
    first = row.last_used_at
    assert first is not None
    with django_assert_num_queries(1):
        tokens.authenticate_token(text)
    ApiToken.objects.update(last_used_at=first - timedelta(minutes=2))
    tokens.authenticate_token(text)
    row.refresh_from_db()
    assert row.last_used_at is not None
    assert row.last_used_at >= first


def test_token_is_limited_by_its_scope_and_owner() -> None:
    shop, mill = make_broker("shop"), make_broker("mill")
    root, vera = make_user("root", Role.ADMINISTRATOR), make_user("vera", (Role.VIEWER, shop, "mine"))

    def rights(user: User, *limit: Any) -> Rights:
        found = tokens.authenticate_token(tokens.create_token(user, "ci", None, *limit)[0])
        assert found is not None
        return load_rights(found)

    assert rights(root).is_global_admin
    reads = rights(root, Role.VIEWER)
    assert (reads.get_role(), reads.has_permission(Permission.PEEK)) == (Role.VIEWER, False)
    operates = rights(root, Role.OPERATOR, shop)
    assert (operates.get_role(shop.pk), operates.has_permission(Permission.PURGE, shop.pk, "any")) == (
        Role.OPERATOR,
        True,
    )
    assert not operates.can_see_broker(mill.pk)
    assert not operates.has_role(Role.VIEWER)
    assert rights(vera, Role.ADMINISTRATOR, shop).scopes == load_rights(vera).scopes
    assert not rights(vera, Role.ADMINISTRATOR, mill).has_any_grant


def test_token_without_stored_limits_has_all_of_its_owners_permissions() -> None:
    text, row = tokens.create_token(make_user("root", Role.ADMINISTRATOR), "ci")
    old = "user_id, name, prefix, digest, created_at, last_used_at, expires_at"
    with connection.cursor() as cursor:
        cursor.execute("CREATE TEMPORARY TABLE written AS SELECT * FROM accounts_apitoken")
        row.delete()
        cursor.execute(f"INSERT INTO accounts_apitoken ({old}) SELECT {old} FROM written")
    user = tokens.authenticate_token(text)
    assert user is not None
    assert load_rights(user).is_global_admin
    assert not tokens.can_token_run_ai_assistant_actions(user)
