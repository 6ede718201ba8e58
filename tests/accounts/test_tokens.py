"""API tokens: kept as hashes, refused when they should be, cheap to use."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest
from django.db import connection
from django.utils import timezone
from pytest_django import DjangoAssertNumQueries

from dashboard.accounts import people, tokens
from dashboard.accounts.models import ApiToken, Power, Role, User
from dashboard.accounts.rights import Rights, rights_of
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def test_it_stores_no_token() -> None:
    text, row = tokens.create(make_user(), "ci")
    assert text.startswith("wrn_")
    assert len(text) == 4 + 43
    stored = ApiToken.objects.values().get(pk=row.pk)
    assert text not in str(stored)
    assert text[4:] not in str(stored)
    assert stored["prefix"] == text[:12]


def test_it_finds_the_person() -> None:
    user = make_user()
    text, _ = tokens.create(user, "ci")
    assert tokens.user_of(text) == user


@pytest.mark.parametrize("text", ["", "wrn_", "wrn_x", "Bearer", "wrn_\ud800", "wrn_" + "a" * 43])
def test_it_knows_nobody_by_another_text(text: str) -> None:
    tokens.create(make_user(), "ci")
    assert tokens.user_of(text) is None


def test_it_refuses_by_a_changed_letter_and_by_the_digest_itself() -> None:
    text, row = tokens.create(make_user(), "ci")
    assert tokens.user_of(text[:-1] + ("a" if text[-1] != "a" else "b")) is None
    assert tokens.user_of(row.digest) is None


def test_it_refuses_when_expired_revoked_or_deactivated() -> None:
    user = make_user()
    expired, _ = tokens.create(user, "old", timezone.now() - timedelta(seconds=1))
    assert tokens.user_of(expired) is None
    revoked, row = tokens.create(user, "gone")
    row.delete()
    assert tokens.user_of(revoked) is None
    good, _ = tokens.create(user, "good", timezone.now() + timedelta(minutes=1))
    assert tokens.user_of(good) == user
    people.deactivate(user)
    assert tokens.user_of(good) is None


def test_it_notes_the_use_once_a_minute(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    text, row = tokens.create(make_user(), "ci")
    with django_assert_num_queries(2):
        tokens.user_of(text)
    row.refresh_from_db()
    first = row.last_used_at
    assert first is not None
    with django_assert_num_queries(1):
        tokens.user_of(text)
    ApiToken.objects.update(last_used_at=first - timedelta(minutes=2))
    tokens.user_of(text)
    row.refresh_from_db()
    assert row.last_used_at is not None
    assert row.last_used_at >= first


def test_it_gives_no_more_than_it_was_made_for_and_no_more_than_the_person_has() -> None:
    shop, mill = make_broker("shop"), make_broker("mill")
    root, vera = make_user("root", Role.ADMINISTRATOR), make_user("vera", (Role.VIEWER, shop, "mine"))

    def rights(user: User, *limit: Any) -> Rights:
        found = tokens.user_of(tokens.create(user, "ci", None, *limit)[0])
        assert found is not None
        return rights_of(found)

    assert rights(root).administers_all
    reads = rights(root, Role.VIEWER)
    assert (reads.role_on(), reads.can(Power.LOOK)) == (Role.VIEWER, False)
    operates = rights(root, Role.OPERATOR, shop)
    assert (operates.role_on(shop.pk), operates.can(Power.PURGE, shop.pk, "any")) == (Role.OPERATOR, True)
    assert not operates.sees_broker(mill.pk)
    assert not operates.may(Role.VIEWER)
    assert rights(vera, Role.ADMINISTRATOR, shop).scopes == rights_of(vera).scopes
    assert not rights(vera, Role.ADMINISTRATOR, mill).sees_anything


def test_a_token_that_an_earlier_version_wrote_has_all_rights_of_its_person() -> None:
    text, row = tokens.create(make_user("root", Role.ADMINISTRATOR), "ci")
    old = "user_id, name, prefix, digest, created_at, last_used_at, expires_at"
    with connection.cursor() as cursor:
        cursor.execute("CREATE TEMPORARY TABLE written AS SELECT * FROM accounts_apitoken")
        row.delete()
        cursor.execute(f"INSERT INTO accounts_apitoken ({old}) SELECT {old} FROM written")
    user = tokens.user_of(text)
    assert user is not None
    assert rights_of(user).administers_all
    assert not tokens.lets_assistants_act(user)
