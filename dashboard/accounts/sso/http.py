"""HTTP requests to the OpenID Connect provider. Failures raise SsoError with a readable message."""

from typing import Any
from urllib.parse import urlsplit

import requests
from allauth.socialaccount.adapter import DefaultSocialAccountAdapter

from brokers.rabbitmq.errors import BrokerError, ErrorKind, TLSError
from brokers.rabbitmq.http.session import Limits, ProxyError, Session
from dashboard.accounts.sso.claims import SsoError

LIMITS = Limits(connect=4.0, read=8.0, total=15.0, max_bytes=4 * 1024 * 1024)


class ProviderDownError(SsoError):
    """The provider is unreachable or overloaded."""


class RateLimitError(ProviderDownError):
    """The provider is throttling Warren."""


class RejectedError(SsoError):
    """The provider responded with an error. `code` is the OAuth 2.0 error code, if the response has one.

    Never display `description`, which can contain a token.
    """

    def __init__(self, response: requests.Response) -> None:
        document = _parse_json_object(response) or {}
        code = document.get("error")
        self.status = response.status_code
        self.code = code[:60] if isinstance(code, str) and code.isprintable() else ""
        self.description = str(document.get("error_description") or "")
        self.is_empty = response.content.strip() in {b"", b"{}"}
        detail = f"HTTP {self.status} ({self.code})" if self.code else f"HTTP {self.status}"
        super().__init__(f"The identity provider returned {detail} for {urlsplit(response.url).path}.")


class ProviderSession(Session):
    """Raises SsoError if a request fails. The provider's URL is a server setting, so private addresses are allowed."""

    def __init__(self) -> None:
        super().__init__(LIMITS, follow_redirects=True)

    def request(self, method: Any, url: Any, *args: Any, **kwargs: Any) -> requests.Response:
        host = urlsplit(url).netloc.rpartition("@")[2]
        try:
            response = super().request(method, url, *args, **kwargs)
        except BrokerError as error:
            raise ProviderDownError(_describe_failure(error, host)) from error
        status = response.status_code
        if status < 300:
            return response
        rejection = RejectedError(response)
        unavailable = f"The identity provider at {host} is unavailable (HTTP {status}). Try again later."
        if status == 429:
            raise RateLimitError(unavailable)
        # Dex returns 500 with invalid_request for a removed user.
        if (status >= 500 and rejection.code != "invalid_request") or rejection.code == "temporarily_unavailable":
            raise ProviderDownError(unavailable)
        raise rejection


class SocialAccountAdapter(DefaultSocialAccountAdapter):  # type: ignore[misc] # allauth has no types
    """Sends allauth's requests through `ProviderSession`."""

    def get_requests_session(self) -> ProviderSession:
        return ProviderSession()


def get_json(url: str, what: str, access_token: str = "") -> dict[str, Any]:
    """Fetch a JSON object from the identity provider. Raises SsoError. `what` names the document in errors."""
    headers = {"Accept": "application/json"} | ({"Authorization": f"Bearer {access_token}"} if access_token else {})
    with ProviderSession() as session:
        document = _parse_json_object(session.get(url, headers=headers))
    if document is None:
        raise SsoError(f"The identity provider's {what} is not a JSON object.")
    return document


def _describe_failure(error: BrokerError, host: str) -> str:
    if isinstance(error, ProxyError):
        return f"Warren can't reach the identity provider. {error.detail}"
    if isinstance(error, TLSError):
        return (
            f"Warren can't verify the TLS certificate of the identity provider at {host}. If the provider uses a "
            "private CA, an administrator must set REQUESTS_CA_BUNDLE."
        )
    if error.kind is ErrorKind.TOO_LARGE:
        return f"The identity provider's response is too large. {error.detail}"
    return f"The identity provider at {host} is not responding. Try again later."


def _parse_json_object(response: requests.Response) -> dict[str, Any] | None:
    try:
        document = response.json()
    except ValueError:
        return None
    return document if isinstance(document, dict) else None
