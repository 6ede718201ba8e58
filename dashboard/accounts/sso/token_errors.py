"""Classifies the errors of a provider's token endpoint.

tests/accounts/sso/test_token_errors.py lists them by provider.
"""

from dashboard.accounts.sso.claims import SsoError
from dashboard.accounts.sso.http import RateLimitError, RejectedError

_CLIENT_CODES = {"invalid_client", "unauthorized_client", "deleted_client", "disabled_client"}
# The user is blocked, or must return to the provider.
_USER_CODES = {
    *("access_denied", "admin_policy_enforced", "consent_required"),
    *("interaction_required", "login_required", "mfa_required"),
}
_ENTRA_THROTTLING = "AADSTS50196:"
_KEYCLOAK_OFFLINE_REFUSAL = "Offline tokens not allowed"


class RevokedError(SsoError):
    """The provider no longer accepts a user's refresh token."""


class SetupError(SsoError):
    """Warren's own credentials or keys are wrong, which says nothing about the user."""


def classify_token_error(error: RejectedError, *, is_refresh: bool) -> SsoError:
    if error.description.startswith(_ENTRA_THROTTLING):
        return RateLimitError("The identity provider is throttling Warren's requests. Try again later.")
    if error.code == "invalid_grant":
        return RevokedError(str(error))
    if error.description.startswith(_KEYCLOAK_OFFLINE_REFUSAL):
        return SsoError(
            "The identity provider doesn't allow offline access for this user. An administrator must assign the role "
            "“offline_access” at the provider, or remove that scope from WARREN_OIDC_SCOPES."
        )
    # Auth0 reports a wrong client secret as access_denied.
    if error.code in _CLIENT_CODES or error.status == 401 or error.description == "Unauthorized":
        return SetupError(
            f"The identity provider rejected Warren's client credentials (HTTP {error.status}). An administrator must "
            "check WARREN_OIDC_CLIENT_ID and WARREN_OIDC_CLIENT_SECRET, and whether the secret has expired."
        )
    return RevokedError(str(error)) if is_refresh and _is_about_the_user(error) else SsoError(str(error))


def _is_about_the_user(error: RejectedError) -> bool:
    if error.status == 400 and error.code == "invalid_request":
        # Dex uses this code for a revoked token. Others use it for a malformed request, and describe the fault.
        return not error.description or "refresh token" in error.description.lower()
    # Glewlwyd sends no details. A gateway's error page has no code either, but it has a body.
    return error.code in _USER_CODES or (error.status == 400 and error.is_empty)
