"""Implements the OAuth 2 client credentials grant (RFC 6749, section 4.4) and reads JWT expiry times.

Authlib's session sends the secret in only one way, so users would have to know which one their provider accepts. See
`test_client_secret_is_posted_if_basic_auth_is_refused`.
"""

import math
import re
from base64 import b64encode, urlsafe_b64decode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote_plus, urlencode

import msgspec

from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnreachableError, quote_name, truncate_as_single_line
from brokers.rabbitmq.http.token_cache import Token

# Sends headers and a form to the token URL, and returns the status and the body.
Post = Callable[[Mapping[str, str], bytes], tuple[int, bytes]]

_DEFAULT_LIFETIME_S: Final = 300.0
_RESERVED: Final = frozenset({"grant_type", "client_id", "client_secret", "scope"})
_SENDABLE: Final = re.compile(r"[\x21-\x7e]+")
_CHECK_URL: Final = "Check the token URL. It is the token_endpoint in the provider's OpenID configuration."
_REMEDIES: Final = {
    "invalid_client": "Check the client ID and the client secret.",
    "invalid_scope": "Check the scope, and that the provider allows it for this client.",
    "unauthorized_client": "Check the client secret, and enable the client credentials grant for this client.",
    "unsupported_grant_type": "Enable the client credentials grant for this client.",
}


class TokenError(UnreachableError):
    """The OAuth 2 provider issued no token. The broker request that needed it was not sent, so is safe to retry."""


@dataclass(frozen=True, slots=True)
class OAuthClient:
    """An OAuth 2 client. `parameters` has extra parameters for the token request, one `name=value` per line."""

    url: str
    client_id: str
    secret: str = field(repr=False)
    scope: str = ""
    parameters: str = ""
    ca_pem: str = ""


def parse_token_request_parameters(text: str) -> list[tuple[str, str]]:
    """Parse the extra parameters for a token request. Raises ValueError with a message for the user."""
    pairs = []
    for number, line in enumerate(text.splitlines(), 1):
        name, equals, value = (part.strip() for part in line.partition("="))
        if name in _RESERVED:
            raise ValueError(f"Remove {name} from line {number}. Warren sets this parameter.")
        if name and equals:
            pairs.append((name, value))
        elif line.strip():
            raise ValueError(f"Write line {number} as name=value, such as audience=rabbitmq.")
    return pairs


def request_token(client: OAuthClient, post: Post) -> Token:
    """Request an access token from the OAuth 2 provider. Raises TokenError.

    The credentials are sent with HTTP Basic authentication first and, if that is rejected, again in the form body.
    """
    form = [("grant_type", "client_credentials"), *parse_token_request_parameters(client.parameters)]
    if client.scope:
        form.append(("scope", client.scope))
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    basic = b64encode(f"{quote_plus(client.client_id)}:{quote_plus(client.secret)}".encode()).decode()
    try:
        status, body = post(headers | {"Authorization": f"Basic {basic}"}, urlencode(form).encode())
        if status in {HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            form += [("client_id", client.client_id), ("client_secret", client.secret)]
            second = post(headers, urlencode(form).encode())
            if second[0] == HTTPStatus.OK or _parse_json_object(body).get("error") == "invalid_client":
                status, body = second
    except BrokerError as error:
        untrusted = error.kind is ErrorKind.TLS_UNTRUSTED
        remedy = "Enter the provider's CA certificate." if untrusted else "Check the token URL and the provider."
        detail = f"Warren can't get a token from the OAuth 2 provider. {error.detail}"
        raise TokenError(ErrorKind.OAUTH_PROVIDER, detail, remedy) from error
    response = _parse_json_object(body)
    if status != HTTPStatus.OK:
        raise _build_token_error(client, status, response, (basic, client.secret, quote_plus(client.secret)))
    value = response.get("access_token")
    if not isinstance(value, str) or not _SENDABLE.fullmatch(value):
        raise TokenError(ErrorKind.OAUTH_PROVIDER, "The response from the token URL has no access token.", _CHECK_URL)
    return Token(value, _get_token_lifetime_seconds(response, value))


def get_token_expiry(token: str) -> datetime | None:
    """Return a JWT's expiry time, or None if it has none."""
    seconds = _parse_positive_number(decode_jwt_claims(token).get("exp"))
    return datetime.fromtimestamp(seconds, UTC) if seconds and seconds < 2**35 else None


def decode_jwt_claims(token: str) -> dict[str, Any]:
    """Return a JWT's claims without verifying them, or an empty dict if the token is not a JWT."""
    try:
        return _parse_json_object(urlsafe_b64decode(token.split(".")[1] + "=="))
    except IndexError, ValueError:
        return {}


def _get_token_lifetime_seconds(response: Mapping[str, Any], token: str) -> float:
    # Prefer `expires_in`, which is correct even if the two clocks differ.
    if seconds := _parse_positive_number(response.get("expires_in")):
        return seconds
    expiry = get_token_expiry(token)
    return max(expiry.timestamp() - clock.now_s(), 10.0) if expiry else _DEFAULT_LIFETIME_S


def _build_token_error(
    client: OAuthClient, status: int, response: Mapping[str, Any], secrets: tuple[str, ...]
) -> TokenError:
    code = str(response.get("error") or "")
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
        detail = f"The OAuth 2 provider returned HTTP {status}."
        return TokenError(ErrorKind.OAUTH_PROVIDER, detail, "Check the provider's status and its rate limits.")
    if not code:
        return TokenError(ErrorKind.OAUTH_PROVIDER, f"The token URL returned HTTP {status}.", _CHECK_URL)
    reason = f"{response['error_description']} ({code})" if response.get("error_description") else code
    for secret in filter(None, secrets):
        reason = reason.replace(secret, "…")
    return TokenError(
        ErrorKind.OAUTH_REFUSED,
        f"The OAuth 2 provider refused a token for client {quote_name(client.client_id, 80)}: "
        f"{truncate_as_single_line(reason)}.",
        _REMEDIES.get(code, "Check the client's settings at the provider, the scope and the extra parameters."),
    )


def _parse_json_object(body: bytes) -> dict[str, Any]:
    try:
        return msgspec.json.decode(body, type=dict[str, Any])
    except ValueError, msgspec.DecodeError, RecursionError:
        return {}


def _parse_positive_number(value: Any) -> float | None:
    try:
        number = float(value)
    except TypeError, ValueError, OverflowError:
        return None
    return number if 0 < number < math.inf else None
