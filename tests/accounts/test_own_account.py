"""Changing your own password and managing your own API tokens."""

import pytest
from axes.models import AccessAttempt
from django.conf import settings
from django.test import Client
from pytest_django import DjangoAssertNumQueries

from dashboard.accounts import members, tokens
from dashboard.accounts.models import ApiToken, AuditEntry, Role, User
from tests.support.builders import PASSWORD, make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db

FRESH = "correct-horse-battery"
CHANGE = {"old_password": PASSWORD, "new_password1": FRESH, "new_password2": FRESH}


def test_password_change_ends_other_sessions(client: Client) -> None:
    user = make_user("mara")
    elsewhere = Client()
    for one in (client, elsewhere):
        one.force_login(user)
    assert client.post("/account/password", CHANGE).status_code == 302
    user.refresh_from_db()
    assert user.check_password(FRESH)
    assert client.get("/account/tokens").status_code == 200
    assert elsewhere.get("/account/tokens").status_code == 302
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.who, entry.outcome) == ("user.password", "mara", "done")
    assert FRESH not in str(AuditEntry.objects.values().get())


@pytest.mark.parametrize(
    ("wrong", "detail"),
    [
        ({"old_password": "x"}, "not your current password"),
        ({"new_password2": "y"}, "The new passwords do not match"),
        ({"new_password1": "short", "new_password2": "short"}, "at least 10"),
        ({"new_password1": "mara-mara-mara", "new_password2": "mara-mara-mara"}, "too similar to the username"),
        ({"new_password1": PASSWORD, "new_password2": PASSWORD}, "your current password. Choose another"),
    ],
)
def test_invalid_password_change_shows_an_error(client: Client, wrong: dict[str, str], detail: str) -> None:
    user = make_user("mara-mara")
    client.force_login(user)
    answer = client.post("/account/password", {**CHANGE, **wrong})
    assert answer.status_code == 422
    assert detail in read_html(answer)
    user.refresh_from_db()
    assert user.check_password(PASSWORD)


def test_wrong_current_password_counts_toward_lockout(client: Client) -> None:
    client.force_login(make_user("mara"))
    for _ in range(settings.AXES_FAILURE_LIMIT):
        answer = client.post("/account/password", {**CHANGE, "old_password": "guess"})
    assert answer.status_code == 429
    assert client.post("/account/password", CHANGE).status_code == 429
    assert FRESH not in str(list(AccessAttempt.objects.values()))


def test_temporary_password_must_be_changed_first(client: Client) -> None:
    user, temporary = members.add_member("ines", Role.ADMINISTRATOR)
    make_user("other", Role.ADMINISTRATOR)
    client.post("/account/sign-in", {"username": "ines", "password": temporary})
    for page in ("/", "/settings/members", "/settings/audit", "/account/tokens", f"/settings/members/{user.pk}"):
        answer = client.get(page)
        assert (answer.status_code, answer.url) == (302, "/account/password")
    assert client.get("/settings/members", headers={"HX-Request": "true"}).headers["HX-Redirect"] == "/account/password"
    assert client.post(f"/settings/members/{user.pk}/active", {"active": "0"}).url == "/account/password"
    assert client.get("/account/password").status_code == 200
    same = {"old_password": temporary, "new_password1": temporary, "new_password2": temporary}
    assert client.post("/account/password", same).status_code == 422
    assert client.post("/account/password", {**CHANGE, "old_password": temporary}).url == "/"
    assert client.get("/settings/members").status_code == 200


def test_weak_first_password_forces_no_change(client: Client) -> None:
    user = make_user("mara", Role.ADMINISTRATOR)
    User.objects.update(should_change_password=True)
    client.force_login(user)
    assert client.get("/settings/members").status_code == 200
    client.post("/account/password", CHANGE)
    user.refresh_from_db()
    assert not user.should_change_password


def test_new_token_is_shown_once(client: Client) -> None:
    user = make_user("mara", Role.VIEWER)
    client.force_login(user)
    answer = client.post("/account/tokens", {"name": "<ci>", "lifetime": "30", "role": "administrator"})
    row = ApiToken.objects.get()
    text = answer.context["made"]
    assert text in read_html(answer)
    assert "no-store" in answer.headers["Cache-Control"]
    assert tokens.authenticate_token(text) == user
    assert row.expires_at is not None
    assert round((row.expires_at - row.created_at).total_seconds() / 86400) == 30
    again = read_html(client.get("/account/tokens"))
    assert text not in again
    assert row.prefix in again
    assert "&lt;ci&gt;" in again
    assert "<ci>" not in again
    assert text not in str(list(AuditEntry.objects.values()))


def test_token_can_be_limited_to_one_visible_broker(client: Client) -> None:
    shop, mill = make_broker("shop"), make_broker("mill")
    client.force_login(make_user("mara", (Role.OPERATOR, shop)))
    assert "mill" not in read_html(client.get("/account/tokens"))
    asked = {"name": "exporter", "lifetime": "30", "role": "viewer", "broker": shop.pk}
    assert client.post("/account/tokens", {**asked, "broker": mill.pk}).status_code == 422
    assert "read-only on shop" in read_html(client.post("/account/tokens", asked))


@pytest.mark.parametrize("wrong", [{"name": ""}, {"name": "x" * 81}, {"lifetime": "9999"}, {"role": ""}])
def test_invalid_form_creates_no_token(client: Client, wrong: dict[str, str]) -> None:
    client.force_login(make_user("mara"))
    assert (
        client.post("/account/tokens", {"name": "ci", "lifetime": "30", "role": "viewer", **wrong}).status_code == 422
    )
    assert not ApiToken.objects.exists()


def test_tokens_per_user_are_limited(client: Client) -> None:
    user = make_user("mara")
    client.force_login(user)
    for number in range(50):
        tokens.create_token(user, str(number))
    answer = client.post("/account/tokens", {"name": "ci", "lifetime": "30", "role": "administrator"})
    assert answer.status_code == 422
    assert "Revoke one first" in read_html(answer)


def test_users_can_revoke_only_their_own_tokens(client: Client) -> None:
    mara, noor = make_user("mara"), make_user("noor", Role.ADMINISTRATOR)
    text, row = tokens.create_token(mara, "ci")
    client.force_login(noor)
    assert client.post(f"/account/tokens/{row.pk}/revoke").status_code == 404
    client.force_login(mara)
    assert client.get(f"/account/tokens/{row.pk}/revoke").status_code == 302
    assert tokens.authenticate_token(text) == mara
    client.post(f"/account/tokens/{row.pk}/revoke")
    assert tokens.authenticate_token(text) is None


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_grow_with_tokens(
    client: Client, django_assert_num_queries: DjangoAssertNumQueries
) -> None:
    user = make_user("mara", Role.VIEWER)
    for number in range(20):
        tokens.create_token(user, str(number))
    client.force_login(user)
    client.get("/account/tokens")
    with django_assert_num_queries(OWN_TOKENS):
        client.get("/account/tokens")


# Session, user, tokens, grants, broker and team choices; for the layout: roles, brokers, favorites and the cache check.
OWN_TOKENS = 10
