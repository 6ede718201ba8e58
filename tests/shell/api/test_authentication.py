"""API authentication with tokens and browser sessions."""

import json
from datetime import timedelta

import pytest
from django.http import HttpResponse
from django.test import Client
from django.utils import timezone

from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import ApiToken, Role, User
from tests.shell.api.conftest import Api, check_problem
from tests.support.builders import make_user
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db


def ask(authorization: str | None, path: str = "/api/v1/brokers", client: Client | None = None) -> HttpResponse:
    headers = {} if authorization is None else {"Authorization": authorization}
    return (client or Client()).get(path, headers=headers)


@pytest.fixture
def person() -> User:
    return make_user("viewer", Role.VIEWER)


def test_valid_token_is_accepted(person: User) -> None:
    token, row = tokens.create_token(person, "test")
    assert ask(f"Bearer {token}").status_code == 200
    assert ask(f"bearer  {token} ").status_code == 200
    row.refresh_from_db()
    assert row.last_used_at is not None


@all_cases(
    "authorization",
    [
        None,
        "",
        "Bearer",
        "Bearer wrn_",
        "Bearer wrn_" + "A" * 43,
        "Bearer nonsense",
        "Basic cm9vdDpyb290",
        "Bearer ünïcode",
        "Bearer wrn_" + "x" * 5000,
    ],
)
def test_missing_or_invalid_credentials_return_401(person: User, authorization: str | None) -> None:
    for path in ("/api/v1/brokers", "/api/v1/brokers/1", "/api/v1/openapi.json", "/api/v1/nowhere", "/api/v1/"):
        answer = ask(authorization, path)
        assert answer.status_code == 401
        assert "Bearer" in answer.headers["WWW-Authenticate"]
        check_problem(answer)


def test_expired_token_is_rejected(person: User) -> None:
    now = timezone.now()
    assert ask(f"Bearer {tokens.create_token(person, 'old', now - timedelta(seconds=1))[0]}").status_code == 401
    assert ask(f"Bearer {tokens.create_token(person, 'new', now + timedelta(hours=1))[0]}").status_code == 200


def test_revoked_token_is_rejected(person: User) -> None:
    token, row = tokens.create_token(person, "test")
    ApiToken.objects.filter(pk=row.pk).delete()
    assert ask(f"Bearer {token}").status_code == 401


def test_token_of_a_deactivated_user_is_rejected(person: User) -> None:
    token, _ = tokens.create_token(person, "test")
    person.is_active = False
    person.save()
    answer = ask(f"Bearer {token}")
    assert answer.status_code == 401
    assert "deactivated" in check_problem(answer)["detail"]


def test_browser_session_can_read_the_api(person: User) -> None:
    client = Client()
    client.force_login(person)
    assert ask(None, client=client).status_code == 200


def test_token_takes_precedence_over_the_session(person: User, shop: Broker) -> None:
    client = Client()
    client.force_login(person)
    assert ask("Bearer wrn_wrong", client=client).status_code == 401
    nobody, _ = tokens.create_token(make_user("nobody"), "test")
    told = json.loads(ask(f"Bearer {nobody}", client=client).content)
    assert told["items"] == []


def test_session_with_a_temporary_password_is_rejected(person: User) -> None:
    User.objects.filter(pk=person.pk).update(must_change_password=True)
    client = Client()
    client.force_login(person)
    answer = ask(None, client=client)
    assert answer.status_code == 403
    assert "temporary" in check_problem(answer)["detail"]


@pytest.mark.django_db(transaction=True)
def test_session_authentication_requires_csrf_token_for_writing(shop: Broker) -> None:
    client = Client(enforce_csrf_checks=True)
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    path = f"/api/v1/brokers/{shop.pk}/pause"
    answer = client.post(path)
    assert answer.status_code == 403
    assert "X-CSRFToken" in check_problem(answer)["detail"]
    shop.refresh_from_db()
    assert not shop.paused
    client.get("/account/tokens")
    token = client.cookies["csrftoken"].value
    assert client.post(path, headers={"X-CSRFToken": "x" * 64}).status_code == 403
    assert client.post(path, headers={"X-CSRFToken": token}).status_code == 200
    shop.refresh_from_db()
    assert shop.paused


def test_responses_are_not_cacheable(admin: Api) -> None:
    for answer in (admin.call("GET", "/brokers"), ask(None)):
        assert answer.headers["Cache-Control"] == "no-store"
        assert "Authorization" in answer.headers["Vary"]
        assert answer.headers["X-Content-Type-Options"] == "nosniff"


def test_users_can_list_their_own_tokens(shop: Broker) -> None:
    person = make_user("mara", Role.OPERATOR)
    tokens.create_token(make_user("noor"), "theirs")
    ends = timezone.now() + timedelta(days=3)
    text, _ = tokens.create_token(person, "exporter", ends, Role.VIEWER, shop)
    tokens.create_token(person, "newer")
    newer, own = Api(person, text, Client()).get("/tokens")["items"]
    assert (newer["name"], newer["current"], newer["last_used_at"], newer["role"]) == (
        "newer",
        False,
        None,
        "administrator",
    )
    assert (own["role"], own["broker_id"], own["current"]) == ("viewer", shop.pk, True)
    assert own["expires_at"].startswith(f"{ends:%Y-%m-%dT%H:%M:%S}")
    assert text not in str(own)
