"""Invitation links, with which a new member chooses their own password."""

import secrets
from datetime import timedelta

from django.db import transaction
from django.http import HttpRequest
from django.urls import reverse

from brokers.core import clock
from dashboard.accounts import members
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.models import Invitation, User
from dashboard.accounts.request_info import build_public_url
from dashboard.accounts.tokens import hash_token

LIFETIME = timedelta(days=7)


def create_invitation(user: User) -> str:
    """Create an invitation link for a member, replacing any earlier one, and return the link's secret token.

    Only a local account that has no password yet can be invited. Raises ActionRefusedError for any other account.
    """
    if not user.is_local or user.has_usable_password():
        raise ActionRefusedError("Only a local member who has no password yet can be invited.")
    secret = secrets.token_urlsafe(32)
    fields = {"digest": hash_token(secret), "expires_at": clock.now() + LIFETIME}
    Invitation.objects.update_or_create(user=user, defaults=fields)
    return secret


def build_invitation_url(request: HttpRequest, secret: str) -> str:
    return build_public_url(request, reverse("accounts:invitation", args=[secret]))


def find_invitation(secret: str) -> Invitation | None:
    """Return the invitation with this secret, or None if it was used, has expired or its member is deactivated."""
    valid = Invitation.objects.filter(expires_at__gt=clock.now(), user__is_active=True)
    return valid.select_related("user").filter(digest=hash_token(secret)).first()


@transaction.atomic
def accept_invitation(invitation: Invitation, password: str) -> None:
    """Set the member's password and delete the invitation. Raises ActionRefusedError if it was already used."""
    deleted, _ = Invitation.objects.filter(pk=invitation.pk, digest=invitation.digest).delete()
    if not deleted:
        raise ActionRefusedError("This invitation was already used.")
    members.set_password_chosen_by_user(invitation.user, password)
