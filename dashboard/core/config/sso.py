"""Parses the single sign-on settings from the environment.

This module must not use models, because `settings.py` imports it.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from urllib.parse import parse_qsl, urlsplit

from django.core.exceptions import ImproperlyConfigured

from dashboard.core.config.environment import parse_int_setting

_DISCOVERY_PATH = "/.well-known/openid-configuration"
_AUTH_METHODS = ("client_secret_basic", "client_secret_post")
_RESERVED_PARAMS = {
    *("client_id", "code_challenge", "code_challenge_method", "nonce", "redirect_uri", "response_mode"),
    *("response_type", "scope", "state"),
}


@dataclass(frozen=True, slots=True)
class OidcConfig:
    """An OpenID Connect provider's settings. If `scopes` is empty, they are chosen from its discovery document."""

    discovery_url: str
    client_id: str
    client_secret: str = field(repr=False)
    name: str
    scopes: tuple[str, ...]
    group_claims: tuple[str, ...]
    username_claim: str
    auth_params: Mapping[str, str]
    token_auth_method: str
    recheck_interval: timedelta


@dataclass(frozen=True, slots=True)
class ProxyConfig:
    """An authenticating reverse proxy's settings. Its headers are trusted only on connections from `networks`."""

    networks: tuple[IPv4Network | IPv6Network, ...]
    user_header: str
    name_header: str
    groups_header: str
    groups_separator: str
    sign_out_url: str


@dataclass(frozen=True, slots=True)
class SsoSettings:
    """`max_age` is how long a member keeps access after the identity provider or proxy last confirmed the account."""

    oidc: OidcConfig | None
    proxy: ProxyConfig | None
    max_age: timedelta

    @property
    def enabled(self) -> bool:
        return bool(self.oidc or self.proxy)


def load_sso_settings(environment: Mapping[str, str]) -> SsoSettings:
    """Parse the WARREN_OIDC_*, WARREN_PROXY_AUTH_* and WARREN_SSO_* variables. Raises ImproperlyConfigured."""
    # Compose files pass unset variables as empty strings.
    values = {name: value.strip() for name, value in environment.items() if value.strip()}
    oidc = _load_oidc_config(values)
    max_age = timedelta(hours=_read_positive_int(values, "WARREN_SSO_MAX_AGE_HOURS", 24))
    if oidc and oidc.recheck_interval >= max_age:
        raise ImproperlyConfigured("WARREN_OIDC_RECHECK_MINUTES must be shorter than WARREN_SSO_MAX_AGE_HOURS.")
    return SsoSettings(oidc, _load_proxy_config(values), max_age)


def is_secure_url(url: str) -> bool:
    """Return whether a URL uses HTTPS. Plain HTTP is accepted only for localhost and loopback addresses."""
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        if parts.scheme == "https":
            return bool(host)
        return parts.scheme == "http" and (host == "localhost" or ip_address(host).is_loopback)
    except ValueError:
        return False


def _load_oidc_config(values: Mapping[str, str]) -> OidcConfig | None:
    required = ("WARREN_OIDC_DISCOVERY_URL", "WARREN_OIDC_CLIENT_ID", "WARREN_OIDC_CLIENT_SECRET")
    missing = [name for name in required if name not in values]
    if len(missing) == len(required):
        return None
    if missing:
        raise ImproperlyConfigured(f"OpenID Connect also requires {' and '.join(missing)}.")
    url, client_id, secret = (values[name] for name in required)
    if not is_secure_url(url):
        raise ImproperlyConfigured("WARREN_OIDC_DISCOVERY_URL must be an https:// URL, unless its host is localhost.")
    method = values.get("WARREN_OIDC_TOKEN_AUTH_METHOD", "")
    if method and method not in _AUTH_METHODS:
        raise ImproperlyConfigured(f"WARREN_OIDC_TOKEN_AUTH_METHOD must be {' or '.join(_AUTH_METHODS)}.")
    scopes = _split_list(values.get("WARREN_OIDC_SCOPES", ""))
    return OidcConfig(
        discovery_url=url if "/.well-known/" in url else url.rstrip("/") + _DISCOVERY_PATH,
        client_id=client_id,
        client_secret=secret,
        name=values.get("WARREN_OIDC_NAME", "your identity provider"),
        scopes=tuple(dict.fromkeys(("openid", *scopes))) if scopes else (),
        group_claims=_split_list(values.get("WARREN_OIDC_GROUPS_CLAIM", "groups")),
        username_claim=values.get("WARREN_OIDC_USERNAME_CLAIM", "preferred_username"),
        auth_params=_parse_auth_params(values.get("WARREN_OIDC_AUTH_PARAMS", "")),
        token_auth_method=method,
        recheck_interval=timedelta(minutes=_read_positive_int(values, "WARREN_OIDC_RECHECK_MINUTES", 5)),
    )


def _parse_auth_params(text: str) -> dict[str, str]:
    try:
        params = dict(parse_qsl(text, strict_parsing=True))
    except ValueError:
        raise ImproperlyConfigured(
            "WARREN_OIDC_AUTH_PARAMS must be a query string, such as access_type=offline&prompt=consent."
        ) from None
    if reserved := sorted(_RESERVED_PARAMS & params.keys()):
        raise ImproperlyConfigured(f"WARREN_OIDC_AUTH_PARAMS can't set {reserved[0]}, because Warren sets it.")
    return params


def _load_proxy_config(values: Mapping[str, str]) -> ProxyConfig | None:
    name = "WARREN_PROXY_AUTH_NETWORKS"
    if name not in values:
        if others := sorted(other for other in values if other.startswith("WARREN_PROXY_AUTH_")):
            raise ImproperlyConfigured(f"{others[0]} requires {name}, the IP addresses of the proxy.")
        return None
    try:
        networks = tuple(ip_network(word) for word in _split_list(values[name]))
    except ValueError as error:
        raise ImproperlyConfigured(f"{name}: {error}. Use values such as 10.0.0.5 or 10.20.0.0/24.") from None
    if any(network.prefixlen == 0 for network in networks):
        raise ImproperlyConfigured(f"{name} would let anyone sign in as any user. List only the proxy's IP addresses.")
    sign_out_url = values.get("WARREN_PROXY_AUTH_SIGN_OUT_URL", "")
    if sign_out_url and not re.fullmatch(r"(/|https?://)[!-~]*", sign_out_url):
        raise ImproperlyConfigured("WARREN_PROXY_AUTH_SIGN_OUT_URL must be a URL or a path, such as /oauth2/sign_out.")
    return ProxyConfig(
        networks=networks,
        user_header=_read_header_name(values, "WARREN_PROXY_AUTH_USER_HEADER", "X-Forwarded-User"),
        name_header=_read_header_name(values, "WARREN_PROXY_AUTH_NAME_HEADER", ""),
        groups_header=_read_header_name(values, "WARREN_PROXY_AUTH_GROUPS_HEADER", "X-Forwarded-Groups"),
        groups_separator=values.get("WARREN_PROXY_AUTH_GROUPS_SEPARATOR", ","),
        sign_out_url=sign_out_url,
    )


def _read_header_name(values: Mapping[str, str], name: str, default: str) -> str:
    header = values.get(name, default)
    if not re.fullmatch(r"[A-Za-z0-9-]*", header):
        raise ImproperlyConfigured(f"{name} must be a header name with hyphens, such as X-Forwarded-User.")
    return header


def _read_positive_int(values: Mapping[str, str], name: str, default: int) -> int:
    text = values.get(name, str(default))
    if not 0 < (number := parse_int_setting(name, text)) <= 99_999:
        raise ImproperlyConfigured(f"{name} is {text!r}; it must be a whole number from 1 to 99999.")
    return number


def _split_list(text: str) -> tuple[str, ...]:
    return tuple(text.replace(",", " ").split())
