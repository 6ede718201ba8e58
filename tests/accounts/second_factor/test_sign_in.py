"""Enrolling, signing in with codes, and recovering."""

import json
from datetime import timedelta
from io import StringIO
from typing import Any

import pytest
from allauth.mfa.models import Authenticator
from cryptography.fernet import Fernet
from django.core.cache import cache
from django.core.management import CommandError, call_command
from django.test import Client
from django.utils import timezone

from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.accounts.second_factor import enroll
from dashboard.accounts.second_factor.models import CodeAttempts
from dashboard.accounts.second_factor.policy import get_factors, is_second_factor_required
from tests.accounts.second_factor.helpers import (
    BASE,
    VERIFY,
    add_authenticator_app,
    enter_password,
    generate_totp_code,
    is_signed_in,
)
from tests.support.builders import PASSWORD, make_broker, make_user
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


@pytest.fixture
def noor() -> User:
    return make_user("noor", Role.OPERATOR)


def test_each_code_works_only_once(noor: User) -> None:
    secret, recovery_codes = add_authenticator_app(enter_password(noor))
    for code, method in ((generate_totp_code(secret), "an authenticator app"), (recovery_codes[0], "a recovery code")):
        first, second = enter_password(noor), enter_password(noor)
        first.post(VERIFY, {"code": code})
        assert is_signed_in(first)
        assert method in AuditEntry.objects.filter(action="user.sign_in", outcome="done")[0].detail
        cache.clear()  # as in another web process
        assert second.post(VERIFY, {"code": code}).status_code == 422
        assert not is_signed_in(second)
    assert "have 9 left" in first.get("/account/security").text
    assert AuditEntry.objects.filter(action="user.sign_in", outcome="refused", who="noor").exists()


def test_incorrect_codes_lock_the_account_across_browsers(noor: User, settings: Any) -> None:
    secret, _ = add_authenticator_app(enter_password(noor))
    for _ in range(settings.AXES_FAILURE_LIMIT):
        assert "incorrect or has expired" in enter_password(noor).post(VERIFY, {"code": "é1"}).text
    client = enter_password(noor, REMOTE_ADDR="127.0.0.2")
    assert "Too many incorrect codes" in client.post(VERIFY, {"code": generate_totp_code(secret)}).text
    assert AuditEntry.objects.filter(address="127.0.0.2", detail__contains="too many incorrect codes").exists()
    CodeAttempts.objects.update(failed_at=timezone.now() - timedelta(minutes=16))
    client.post(VERIFY, {"code": generate_totp_code(secret)})
    assert is_signed_in(client)


def test_malformed_passkeys_are_rejected(noor: User) -> None:
    enrolled = enter_password(noor)
    add_authenticator_app(enrolled)
    pending = enter_password(noor)
    for credential in ("", "null", "[1]", '"x"', "{", '{"id": 1}', '{"rawId": "AA", "response": {"signature": 5}}'):
        for client, path in ((pending, VERIFY), (enrolled, f"{BASE}/passkey")):
            assert client.post(path, {"credential": credential}).status_code == 422, (path, credential)
    assert not is_signed_in(pending)
    pending.post(VERIFY, {"cancel": "1"})
    assert pending.get(VERIFY)["Location"] == "/account/sign-in"


def test_enabling_a_second_factor_ends_other_sessions(noor: User) -> None:
    other, client = enter_password(noor), enter_password(noor)
    add_authenticator_app(client)
    assert (is_signed_in(client), is_signed_in(other)) == (True, False)


def test_changing_the_second_factor_requires_the_password(noor: User, monkeypatch: pytest.MonkeyPatch) -> None:
    client = enter_password(noor)
    _, old_codes = add_authenticator_app(client)
    assert client.get(f"{BASE}/recovery-codes").status_code == 302
    remove, regenerate = f"{BASE}/{get_factors(noor).get().pk}/remove", f"{BASE}/recovery-codes/regenerate"
    with monkeypatch.context() as patch:
        patch.setattr(enroll, "SUBMIT_WITHIN_S", 0)
        patch.setattr(enroll, "OPEN_WITHIN_S", 0)
        for path in (remove, regenerate, f"{BASE}/passkey"):
            assert "Confirm your password" in client.post(path, {"x": "1"}).text
        assert "password is incorrect" in client.post(remove, {"password": "wrong"}).text
        assert "will no longer work" in client.post(remove, {"password": PASSWORD}).text
    assert get_factors(noor).exists()
    assert not set(old_codes) & set(client.post(regenerate, follow=True).context["codes"].split())
    assert enter_password(noor).post(VERIFY, {"code": old_codes[0]}).status_code == 422
    assert enter_password(make_user("other")).post(remove).status_code == 404
    client.post(remove)
    assert not Authenticator.objects.exists()


def test_second_factor_requirement_depends_on_the_role(noor: User, settings: Any) -> None:
    settings.WARREN_REQUIRE_SECOND_FACTOR = "operator"
    assert is_second_factor_required(make_user("ada", Role.VIEWER, (Role.ADMINISTRATOR, make_broker(), "one-vhost")))
    assert not is_second_factor_required(make_user("viewer", Role.VIEWER))
    assert not is_second_factor_required(User(pk=noor.pk, kind=User.Kind.OIDC))
    client = enter_password(noor)
    add_authenticator_app(client)
    assert "requires a second factor" in client.post(f"{BASE}/{get_factors(noor).get().pk}/remove", follow=True).text
    assert get_factors(noor).exists()


def test_new_member_enrolls_before_changing_their_password(noor: User, settings: Any) -> None:
    settings.WARREN_REQUIRE_SECOND_FACTOR = "viewer"
    User.objects.update(must_change_password=True)
    client = enter_password(noor)
    assert client.get("/", follow=True).request["PATH_INFO"] == f"{BASE}/required"
    add_authenticator_app(client)
    assert client.get("/")["Location"] == "/account/password"


def test_administrators_cannot_reset_their_own_second_factor(noor: User) -> None:
    admin = make_user("mara", Role.ADMINISTRATOR)
    client, admin_client = enter_password(noor), enter_password(admin)
    add_authenticator_app(client)
    add_authenticator_app(admin_client)
    assert client.post(f"/settings/members/{noor.pk}/second-factor/reset").status_code == 403
    for user in (admin, noor):
        admin_client.post(f"/settings/members/{user.pk}/second-factor/reset")
    assert {row.user for row in Authenticator.objects.all()} == {admin}
    assert (is_signed_in(client), is_signed_in(enter_password(noor))) == (False, True)
    call_command("reset_second_factor", "mara", stdout=StringIO())
    with pytest.raises(CommandError, match="has no second factor"):
        call_command("reset_second_factor", "mara")


def test_secret_is_encrypted_during_setup(noor: User) -> None:
    client = enter_password(noor)
    secret = client.get(f"{BASE}/app").context["secret"]
    assert client.post(f"{BASE}/app", {"code": "wrong"}).context["secret"] == secret
    assert secret.replace(" ", "") not in str(client.session.load())
    assert client.post(f"{BASE}/app", {"code": generate_totp_code(secret)}).status_code == 302


def test_secrets_are_encrypted_and_survive_key_rotation(noor: User, settings: Any) -> None:
    secret, codes = add_authenticator_app(enter_password(noor))
    assert secret.replace(" ", "") not in json.dumps(list(Authenticator.objects.values_list("data")))
    old_key, new_key = settings.WARREN_SECRET_KEYS[0], Fernet.generate_key().decode()
    settings.WARREN_SECRET_KEYS = [new_key]
    assert "decrypt your second factor" in enter_password(noor).post(VERIFY, {"code": generate_totp_code(secret)}).text
    assert "0 recovery codes left" in signed_in(noor).get("/account/security").text
    with pytest.raises(CommandError, match="the second factor of noor"):
        call_command("rotate_keys", stdout=StringIO())
    settings.WARREN_SECRET_KEYS = [new_key, old_key]
    call_command("rotate_keys", stdout=StringIO())
    settings.WARREN_SECRET_KEYS = [new_key]
    for code in (generate_totp_code(secret), codes[0]):
        client: Client = enter_password(noor)
        client.post(VERIFY, {"code": code})
        assert is_signed_in(client)
