"""Invitation links and service accounts on the members pages."""

import logging
import re
from io import StringIO

import pytest
from django.test import Client
from django.utils import timezone

from dashboard.accounts import invitations, members, tokens
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.models import AuditEntry, Invitation, Role, User
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db
NEW = "a long new password"


@pytest.fixture
def add_member() -> Page:
    return Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), "/settings/members/add")


def extract_invitation_link(page: Page) -> str:
    return re.search(r"http://testserver(/account/invitation/\S+)", page.text)[1]


def test_invited_member_chooses_a_password_once(add_member: Page) -> None:
    shown = add_member.press("Add member", username="mara")
    replaced, link = (
        extract_invitation_link(shown),
        extract_invitation_link(shown.follow("Open mara").press("Create new invitation link")),
    )
    assert Client().get(replaced).status_code == 410
    page = Page.open(Client(), link)
    assert "too short" in page.press("Create account", new_password1="short", new_password2="short").text
    home = page.press("Create account", new_password1=NEW, new_password2=NEW)
    assert (home.path, home.status) == ("/", 200)
    assert User.objects.get(username="mara").check_password(NEW)
    assert "expired or was already used" in Page.open(Client(), link).text
    assert link.rpartition("/")[2] not in str([*AuditEntry.objects.values(), *Invitation.objects.values()])


def test_link_is_not_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    secret, log = invitations.create_invitation(members.create_user("mara", User.Kind.LOCAL)), StringIO()
    [console] = [handler for handler in logging.root.handlers if handler.name == "console"]
    monkeypatch.setattr(console, "stream", log)
    assert Client(enforce_csrf_checks=True).post(f"/account/invitation/{secret}").status_code == 403
    assert "/account/invitation/" in log.getvalue()
    assert secret not in log.getvalue()


def test_expired_or_obsolete_invitation_is_rejected() -> None:
    for name, end in [
        ("expired", lambda user: Invitation.objects.filter(user=user).update(expires_at=timezone.now())),
        ("deactivated", members.deactivate_user),
        ("reactivated", lambda user: (members.deactivate_user(user), members.activate_user(user))),
        ("reset", members.reset_password),
    ]:
        user = members.create_user(name, User.Kind.LOCAL)
        secret = invitations.create_invitation(user)
        assert invitations.find_invitation(secret) is not None
        end(user)
        assert invitations.find_invitation(secret) is None, name


def test_invitation_cannot_be_accepted_twice_concurrently() -> None:
    secret = invitations.create_invitation(members.create_user("mara", User.Kind.LOCAL))
    first, second = invitations.find_invitation(secret), invitations.find_invitation(secret)
    invitations.accept_invitation(first, NEW)
    with pytest.raises(ActionRefusedError):
        invitations.accept_invitation(second, "another password")
    assert User.objects.get().check_password(NEW)


def test_service_account_has_tokens_but_no_password(add_member: Page) -> None:
    page = add_member.press("Add member", username="ci", credential="service")
    shown = page.follow("Create token").press("Create token", name="deploy")
    account = tokens.authenticate_token(re.search(r"wrn_\S+", shown.text)[0])
    assert (account.username, account.has_usable_password()) == ("ci", False)
    with pytest.raises(ActionRefusedError):
        members.reset_password(account)
