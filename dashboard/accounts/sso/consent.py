"""Decides when to ask for consent to get a refresh token.

OpenID Connect lets a provider ignore `offline_access` without `prompt=consent`. With that parameter, other providers
show a needless consent screen every time, so Warren sends it only after a sign-in that brought no refresh token.
"""

from datetime import timedelta

from brokers.core import clock
from dashboard.accounts.sso.claims import Profile
from dashboard.accounts.sso.models import Identity
from dashboard.accounts.sso.oidc import OidcClient

_ASK_AGAIN_AFTER = timedelta(days=7)


def should_ask_for_consent(client: OidcClient, profile: Profile) -> bool:
    """Return whether consent could provide a missing refresh token. Call this before saving the sign-in."""
    params = client.config.auth_params
    wants_token = "offline_access" in client.scopes or params.get("access_type") == "offline"
    if profile.refresh_token or not wants_token or "consent" in params.get("prompt", "").split():
        return False
    identity = Identity.objects.filter(issuer=profile.issuer, subject=profile.subject).first()
    if identity is None:
        return True
    if identity.sealed_refresh_token and not identity.check_error:
        return False
    return identity.consent_failed_at is None or identity.consent_failed_at < clock.now() - _ASK_AGAIN_AFTER


def record_failed_consent(user_id: int) -> None:
    """Remember that the provider issues no refresh token even with consent."""
    Identity.objects.filter(user_id=user_id).update(consent_failed_at=clock.now())
