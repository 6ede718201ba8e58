"""Replays providers' token endpoint errors, taken from their sources, documentation and users' reports."""

import json

import pytest

from dashboard.accounts.sso import oidc
from dashboard.accounts.sso.claims import SsoError
from dashboard.accounts.sso.http import ProviderDownError, RateLimitError
from dashboard.accounts.sso.token_errors import RevokedError, SetupError
from dashboard.core.config.sso import load_sso_settings
from tests.alerts.receivers import http_receiver, status

RESPONSES = {
    RevokedError: [
        ("Dex", 400, "invalid_request", "Refresh token is invalid or has already been claimed by another client."),
        ("Dex", 400, "invalid_request", "Refresh token expired."),
        ("any", 400, "invalid_request", ""),
        ("Entra ID", 400, "invalid_grant", "AADSTS50173: The provided grant has expired due to it being revoked."),
        ("Entra ID", 400, "interaction_required", ""),
        ("Keycloak", 400, "invalid_grant", "User disabled"),
        ("Okta", 400, "invalid_grant", "The refresh token is invalid or expired."),
        ("Auth0", 403, "invalid_grant", "user is blocked"),
        ("Google", 400, "invalid_grant", "Token has been expired or revoked."),
        ("Google", 400, "admin_policy_enforced", ""),
        ("Google", 400, "access_denied", ""),
        ("Authentik", 400, "invalid_grant", ""),
        ("Glewlwyd", 400, None, ""),
    ],
    SetupError: [
        ("Entra ID", 401, "invalid_client", "AADSTS7000222: The provided client secret keys are expired."),
        ("Auth0", 401, "access_denied", "Unauthorized"),
        ("Google", 401, "deleted_client", "The OAuth client was deleted."),
        ("any", 400, "invalid_client", ""),
        ("any", 400, "unauthorized_client", ""),
    ],
    RateLimitError: [
        ("Entra ID", 400, "invalid_grant", "AADSTS50196: The server terminated an operation"),
        ("any", 429, "access_denied", ""),
    ],
    ProviderDownError: [("any", 503, "invalid_grant", ""), ("any", 400, "temporarily_unavailable", "")],
    SsoError: [
        ("Dex, for a removed user or a storage failure", 500, "invalid_request", ""),
        ("any", 400, "invalid_request", "Tenant not found."),
        ("Keycloak", 400, "not_allowed", "Offline tokens not allowed for the user or client"),
        ("a gateway", 400, None, "<html>Bad Request</html>"),
    ],
}


def test_only_errors_about_the_user_are_revocations(monkeypatch):
    with http_receiver() as provider:
        monkeypatch.setattr(oidc, "_fetch_discovery_document", lambda _: {"issuer": "", "token_endpoint": provider.url})
        names = (f"WARREN_OIDC_{name}" for name in ("DISCOVERY_URL", "CLIENT_ID", "CLIENT_SECRET"))
        client = oidc.OidcClient(load_sso_settings(dict.fromkeys(names, provider.url)).oidc)
        for expected, responses in RESPONSES.items():
            for name, http_status, code, text in responses:
                body = json.dumps({"error": code, "error_description": text}) if code else text
                provider.answer = status(http_status, body.encode())
                with pytest.raises(SsoError) as raised:
                    client.refresh_tokens("token")
                assert raised.type is expected, (name, body)
                assert ("offline_access" in str(raised.value)) == (code == "not_allowed")
