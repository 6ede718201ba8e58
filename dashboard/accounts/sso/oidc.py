"""The OpenID Connect client, which signs users in and refreshes their groups.

allauth runs the authorization code flow with PKCE. Warren stores the accounts itself, because allauth doesn't record
the issuer or encrypt refresh tokens.
"""

import secrets
from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any

from allauth.socialaccount.models import SocialApp
from allauth.socialaccount.providers.oauth2.client import OAuth2Client, OAuth2Error
from allauth.socialaccount.providers.openid_connect.provider import OpenIDConnectProvider
from allauth.socialaccount.providers.openid_connect.views import OpenIDConnectOAuth2Adapter
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.urls import reverse

from dashboard.accounts.request_info import build_public_url
from dashboard.accounts.sso import claims
from dashboard.accounts.sso.claims import Profile, SsoError
from dashboard.accounts.sso.http import RejectedError, get_json
from dashboard.accounts.sso.id_tokens import verify_id_token
from dashboard.accounts.sso.token_errors import RevokedError, classify_token_error
from dashboard.core.config.sso import OidcConfig, is_secure_url

_PROVIDER_ID = "oidc"
_EXPIRED = "This sign-in attempt expired or was started in another browser. Try again."


def build_redirect_uri(request: HttpRequest) -> str:
    """Return the callback URL to register at the provider."""
    return build_public_url(request, reverse("sso:callback"))


class OidcClient:
    """An OpenID Connect client that fetches the provider's discovery document and signing keys only once.

    Create a new instance for each request, or for each batch of members whose groups are refreshed.
    """

    def __init__(self, config: OidcConfig) -> None:
        """Fetch the provider's discovery document. Raises SsoError on failure."""
        self.config = config
        self.discovery = _fetch_discovery_document(config)
        self.issuer: str = self.discovery["issuer"]

    @property
    def scopes(self) -> list[str]:
        """The OAuth scopes to request: the configured ones, or else a choice of those that the provider supports."""
        supported = self.discovery.get("scopes_supported") or ("profile", "email")
        useful = [scope for scope in ("profile", "email", "groups", "offline_access") if scope in supported]
        return list(self.config.scopes or ("openid", *useful))

    def start_authorization(
        self, request: HttpRequest, next_url: str, link_user_id: int | None = None, *, consent: bool = False
    ) -> HttpResponse:
        """Start a sign-in by saving its OAuth state in the session and returning a redirect to the provider."""
        nonce = secrets.token_urlsafe(24)
        response: HttpResponse = _Provider(request, self).redirect(
            request,
            "login",
            next_url,
            data={"nonce": nonce, "link_user_id": link_user_id, "consent": consent},
            scope=self.scopes,
            auth_params={**self.config.auth_params, "nonce": nonce} | ({"prompt": "consent"} if consent else {}),
        )
        return response

    def finish_authorization(self, request: HttpRequest, state: Mapping[str, Any]) -> Profile:
        """Exchange the callback's authorization code for the user's profile. Raises SsoError on failure."""
        if "error" in request.GET or not request.GET.get("code"):
            raise SsoError(_describe_callback_error(request.GET))
        try:
            tokens = self._request_tokens(build_redirect_uri(request), request.GET["code"], state["pkce_code_verifier"])
        except RevokedError as error:
            raise SsoError(_EXPIRED) from error
        if not tokens.get("id_token"):
            raise SsoError("The identity provider sent no ID token. The client must be allowed the “openid” scope.")
        id_token = self._verify_id_token(tokens["id_token"])
        if id_token.get("nonce") != state["data"]["nonce"]:
            raise SsoError("The ID token belongs to another sign-in attempt. Try again.")
        return self._fetch_profile(id_token["sub"], id_token, tokens)

    def refresh_tokens(self, refresh_token: str) -> dict[str, Any]:
        """Get new tokens. Raises RevokedError if the provider rejects the refresh token, and otherwise SsoError."""
        return self._request_tokens("", "", None, {"grant_type": "refresh_token", "refresh_token": refresh_token})

    def fetch_refreshed_profile(self, subject: str, tokens: Mapping[str, Any], *, groups_in_userinfo: bool) -> Profile:
        """Fetch a user's current profile with the tokens that `refresh_tokens` returned. Raises SsoError on failure."""
        id_token = self._verify_id_token(tokens["id_token"]) if tokens.get("id_token") else {}
        profile = self._fetch_profile(subject, id_token, tokens)
        if groups_in_userinfo and not profile.groups_in_userinfo:
            # Userinfo omits an empty claim, and a refreshed ID token may only repeat the groups of the sign-in.
            return replace(profile, groups=())
        if not (id_token or profile.groups_in_userinfo):
            raise SsoError("The provider sent no groups with the refreshed token. Add the groups claim to userinfo.")
        return profile

    def build_oauth_client(self, callback_url: str) -> OAuth2Client:
        supported = self.discovery.get("token_endpoint_auth_methods_supported") or ()
        # Providers disagree about how to escape a secret in Basic authentication, so POST is preferred.
        default = "client_secret_post" if "client_secret_post" in supported else "client_secret_basic"
        return OAuth2Client(
            None,
            self.config.client_id,
            self.config.client_secret,
            "POST",
            self.discovery["token_endpoint"],
            callback_url,
            basic_auth=(self.config.token_auth_method or default) == "client_secret_basic",
        )

    def _request_tokens(
        self, callback_url: str, code: str, verifier: str | None, extra: Mapping[str, str] | None = None
    ) -> dict[str, Any]:
        try:
            tokens: dict[str, Any] = self.build_oauth_client(callback_url).get_access_token(code, verifier, extra)
        except RejectedError as error:
            raise classify_token_error(error, is_refresh=bool(extra)) from error
        except OAuth2Error, ValueError, KeyError:
            # allauth's message contains the response, which can contain tokens.
            raise SsoError("The identity provider's token response is invalid.") from None
        return tokens

    @cached_property
    def _jwks(self) -> dict[str, Any]:
        return get_json(self.discovery["jwks_uri"], "key set")

    def _verify_id_token(self, token: str) -> dict[str, Any]:
        return verify_id_token(token, self._jwks, self.issuer, self.config.client_id)

    def _fetch_profile(self, subject: str, id_token: Mapping[str, Any], tokens: Mapping[str, Any]) -> Profile:
        endpoint = self.discovery.get("userinfo_endpoint")
        userinfo = get_json(endpoint, "userinfo response", tokens["access_token"]) if endpoint else {}
        if any(source and source.get("sub") != subject for source in (id_token, userinfo)):
            raise SsoError("The identity provider returned the details of another user.")
        return Profile(
            issuer=self.issuer,
            subject=subject,
            username=claims.read_username(self.config, {"sub": subject, **id_token, **userinfo}),
            groups=claims.read_groups(self.config, id_token, userinfo),
            groups_in_userinfo=claims.has_group_claim(self.config, userinfo),
            refresh_token=str(tokens.get("refresh_token") or ""),
        )


def pop_sign_in_state(request: HttpRequest, config: OidcConfig) -> dict[str, Any]:
    """Remove and return this sign-in's OAuth state. Raises SsoError if it is unknown, expired or already used."""
    provider = OpenIDConnectProvider(request, _build_social_app(config))
    try:
        state: dict[str, Any] = provider.unstash_redirect_state(request, request.GET.get("state", ""))
    except PermissionDenied:
        raise SsoError(_EXPIRED) from None
    return state


class _Adapter(OpenIDConnectOAuth2Adapter):  # type: ignore[misc] # allauth has no types
    def __init__(self, request: HttpRequest, client: OidcClient) -> None:
        super().__init__(request, _PROVIDER_ID)
        self.client = client

    @property
    def openid_config(self) -> dict[str, Any]:
        return self.client.discovery

    def get_client(self, request: HttpRequest, _app: SocialApp) -> OAuth2Client:
        return self.client.build_oauth_client(build_redirect_uri(request))


class _Provider(OpenIDConnectProvider):  # type: ignore[misc] # allauth has no types
    def __init__(self, request: HttpRequest, client: OidcClient) -> None:
        super().__init__(request, _build_social_app(client.config))
        self.client = client

    def get_oauth2_adapter(self, request: HttpRequest) -> _Adapter:
        return _Adapter(request, self.client)


def _build_social_app(config: OidcConfig) -> SocialApp:
    options = {"oauth_pkce_enabled": True}
    return SocialApp(provider="openid_connect", provider_id=_PROVIDER_ID, name=config.name, settings=options)


def _fetch_discovery_document(config: OidcConfig) -> dict[str, Any]:
    advice = "An administrator must check WARREN_OIDC_DISCOVERY_URL."
    try:
        document = get_json(config.discovery_url, "discovery document")
    except RejectedError as error:
        raise SsoError(f"{error} {advice}") from error
    optional = ["userinfo_endpoint"] if document.get("userinfo_endpoint") else []
    for name in ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri", *optional):
        if not claims.is_storable_claim(document.get(name)) or not is_secure_url(document[name]):
            raise SsoError(f"The identity provider's discovery document has no HTTPS URL for “{name}”. {advice}")
    return document


def _describe_callback_error(params: Mapping[str, Any]) -> str:
    code, description = (
        "".join(filter(str.isprintable, params.get(name, "")[:300])) for name in ("error", "error_description")
    )
    detail = f"{description.rstrip('.')} ({code})" if description else code or "no authorization code"
    if code == "access_denied":
        return f"The sign-in was canceled, or the identity provider denied access: {detail}."
    return f"The identity provider reported an error: {detail}."
