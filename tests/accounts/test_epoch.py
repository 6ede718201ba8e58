"""The permissions epoch increments on every permission change, and only then."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from django.contrib.auth.models import AnonymousUser
from django.test import Client

from brokers.core.clock import now
from dashboard.accounts import members, tokens
from dashboard.accounts.models import Grant, Permission, Role, User
from dashboard.accounts.rights import (
    NOBODY,
    Rights,
    Scope,
    get_request_rights,
    get_rights_epoch,
    increment_epoch,
    load_rights,
)
from dashboard.accounts.sessions import get_session_user
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def _delete_broker(user: User) -> None:
    grant = user.grants.exclude(broker=None).get()
    assert grant.broker is not None
    grant.broker.delete()


@pytest.mark.parametrize(
    "change",
    [
        lambda user: Grant.objects.create(user=user, role=Role.VIEWER),
        lambda user: members.set_permissions(user.grants.filter(role=Role.OPERATOR).get(), {Permission.PEEK}),
        lambda user: user.grants.first().delete(),
        lambda user: user.grants.all().delete(),
        _delete_broker,
        lambda user: members.set_password_chosen_by_user(user, "another-long-one"),
        members.reset_password,
        members.deactivate_user,
        members.delete_user,
        lambda user: tokens.create_token(user, "ci"),
    ],
)
def test_changing_permissions_invalidates_cached_permissions(change: Callable[[User], object]) -> None:
    user = make_user("mara", (Role.VIEWER, make_broker()), Role.OPERATOR)
    before = get_rights_epoch()
    change(user)
    assert get_rights_epoch() > before


def test_signing_in_does_not_invalidate_cached_permissions(client: Client) -> None:
    user = make_user("mara", Role.VIEWER)
    text, _ = tokens.create_token(user, "ci")
    before = get_rights_epoch()
    client.force_login(user)
    assert tokens.authenticate_token(text) == user
    assert get_rights_epoch() == before


def test_signing_out_invalidates_cached_permissions(client: Client) -> None:
    user = make_user("mara", Role.VIEWER)
    client.force_login(user)
    key = client.session.session_key
    assert get_session_user(key) == user
    before = get_rights_epoch()
    client.post("/account/sign-out")
    assert get_rights_epoch() > before
    assert get_session_user(key) is None


def test_deactivation_and_password_change_end_sessions(client: Client) -> None:
    user = make_user("mara", Role.VIEWER)
    client.force_login(user)
    key = client.session.session_key
    members.deactivate_user(user)
    assert get_session_user(key) is None
    members.activate_user(user)
    assert get_session_user(key) is None
    client.force_login(user)
    key = client.session.session_key
    assert get_session_user(key) == user
    members.set_password_chosen_by_user(user, "another-long-one")
    assert get_session_user(key) is None
    assert get_session_user(None) is None
    assert get_session_user("no-such-session") is None


def test_user_has_granted_roles_only_while_active() -> None:
    broker = make_broker()
    user = make_user("mara", (Role.OPERATOR, broker, "shop"), Role.VIEWER)
    assert load_rights(user) == Rights(
        user.pk, "mara", frozenset({Scope(Role.OPERATOR, broker.pk, "shop"), Scope(Role.VIEWER)})
    )
    user.is_active = False
    assert load_rights(user) == NOBODY
    assert load_rights(AnonymousUser()) == NOBODY


def test_deleting_a_broker_removes_its_grants() -> None:
    broker = make_broker()
    user = make_user("mara", (Role.ADMINISTRATOR, broker))
    broker.delete()
    assert load_rights(user).scopes == frozenset()


def test_session_survives_secret_key_rotation(client: Client, settings: Any) -> None:
    user = make_user("mara")
    client.force_login(user)
    key, old = client.session.session_key, settings.SECRET_KEY
    settings.SECRET_KEY, settings.SECRET_KEY_FALLBACKS = "a-new-key-" * 5, [old]
    assert get_session_user(key) == user
    assert get_session_user(key) == user
    settings.SECRET_KEY_FALLBACKS = []
    assert get_session_user(key) is None


def test_user_with_a_temporary_password_is_treated_as_anonymous() -> None:
    user, temporary = members.add_member("ines", Role.VIEWER)
    client = Client()
    client.post("/account/sign-in", {"username": "ines", "password": temporary})
    assert client.session["_auth_user_id"] == str(user.pk)
    assert get_session_user(client.session.session_key) is None


def test_epoch_is_a_number_that_grows_by_one() -> None:
    for _ in range(2):
        before = get_rights_epoch()
        increment_epoch()
        assert get_rights_epoch() == before + 1


def test_permissions_are_loaded_once_per_request(rf, django_assert_num_queries) -> None:
    request = rf.get("/")
    request.user = make_user("mara", Role.VIEWER)
    rights = get_request_rights(request)
    with django_assert_num_queries(0):
        assert get_request_rights(request) == rights


def test_user_has_no_permissions_after_the_access_period(clock) -> None:
    user = make_user("mara", Role.ADMINISTRATOR)
    user.access_expires_at = now() + timedelta(hours=1)
    assert load_rights(user).is_global_admin
    clock.advance(3600)
    assert load_rights(user) == NOBODY
