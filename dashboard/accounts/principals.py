"""Loads the members, service accounts and API tokens that have a role on a broker."""

from dataclasses import dataclass

from django.conf import settings
from django.db.models import Prefetch, Q

from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import ApiToken, Grant, User
from dashboard.accounts.rights import Rights, build_rights


@dataclass(frozen=True, slots=True)
class Principal:
    """An account or one of its tokens. `grants` pairs each grant's description with the permissions that it gives."""

    user: User
    token: ApiToken | None
    grants: tuple[tuple[str, Rights], ...]

    @property
    def precondition(self) -> str:
        """What must happen before the permissions can be used, or an empty string."""
        if self.user.has_access_expired:
            return "Suspended until the member’s next single sign-on."
        if self.token is None and self.user.is_local:
            if not self.user.has_usable_password():
                return "The member hasn’t accepted the invitation yet."
            if not settings.WARREN_PASSWORD_SIGN_IN and not any(rights.is_global_admin for _, rights in self.grants):
                return "Password sign-in is disabled, so only an existing session works."
        return ""


def load_principals(broker_id: int) -> list[Principal]:
    """Return each active account with a role on the broker, followed by its unexpired tokens."""
    grants = Grant.objects.filter(Q(broker=None) | Q(broker_id=broker_id))
    users = User.objects.filter(is_active=True, pk__in=grants.values("user")).prefetch_related(
        Prefetch("grants", grants.select_related("broker", "team").order_by("pk")),
        Prefetch("api_tokens", ApiToken.objects.select_related("broker", "team").order_by("name", "pk")),
    )
    principals = []
    for user in users.order_by("username"):
        tokens = [token for token in user.api_tokens.all() if not token.has_expired]
        for token in (None, *tokens):
            # A service account can't sign in, so it has only the permissions of its tokens.
            credentials = tokens if token is None and user.kind == User.Kind.SERVICE else (token,)
            usable = tuple(
                (_describe_grant_and_source(grant), build_rights(user, [grant], credential))
                for grant in user.grants.all()
                for credential in credentials
            )
            principals.append(Principal(user, token, usable))
    return principals


def _describe_grant_and_source(grant: Grant) -> str:
    return describe_grant(grant) + (f", from single sign-on group {grant.group}" if grant.group else "")
