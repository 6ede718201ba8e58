"""Validates and normalizes the user claims from an identity provider or proxy."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from dashboard.accounts.sso.models import MAX_LENGTH
from dashboard.core.config.sso import OidcConfig


class SsoError(Exception):
    """Single sign-on failed. The message is shown to the user and contains no secret."""


@dataclass(frozen=True, slots=True)
class Profile:
    """An account that the provider or proxy has authenticated. `username` is no ID, and only names a new member."""

    issuer: str
    subject: str
    username: str
    groups: tuple[str, ...]
    groups_in_userinfo: bool = False
    refresh_token: str = field(default="", repr=False)


def is_storable_claim(text: object) -> bool:
    """Return whether a value can be stored unchanged as an issuer, subject or group."""
    return isinstance(text, str) and 0 < len(text) <= MAX_LENGTH and text.isprintable()


def clean_group_names(names: Iterable[object]) -> tuple[str, ...]:
    """Return the group names sorted and without duplicates, dropping any that aren't valid to store."""
    texts = (str(name) for name in names if type(name) in {str, int})
    return tuple(sorted({text for text in texts if is_storable_claim(text)}))


def read_groups(config: OidcConfig, id_token: Mapping[str, Any], userinfo: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the user's groups from the userinfo response, falling back to the ID token.

    Userinfo is preferred because it is at least as recent as the token. Raises SsoError if the provider left the groups
    out because there are too many.
    """
    groups: list[object] = []
    for name in config.group_claims:
        value = _get_claim(userinfo, name)
        if value is None:
            value = _get_claim(id_token, name)
        if value is None and name in (id_token.get("_claim_names") or ()):
            raise SsoError(
                "You are in too many groups for the identity provider to list them. An administrator must configure "
                "the provider to send only the groups that are assigned to Warren."
            )
        # Some providers send roles as the keys of an object.
        if isinstance(value, dict):
            value = [key for key, item in value.items() if item not in (False, None)]
        groups += value if isinstance(value, list) else [value]
    return clean_group_names(groups)


def has_group_claim(config: OidcConfig, claims: Mapping[str, Any]) -> bool:
    return any(_get_claim(claims, name) is not None for name in config.group_claims)


def read_username(config: OidcConfig, claims: Mapping[str, Any]) -> str:
    """Return the username from the claims, falling back to the email address and then to the `sub` claim."""
    candidates = (_get_claim(claims, config.username_claim), claims.get("email"))
    return str(next((name for name in candidates if is_storable_claim(name) and str(name).strip()), claims["sub"]))


def _get_claim(claims: Mapping[str, Any], name: str) -> Any:
    """Return a claim by its exact name or by a dotted path, such as `realm_access.roles`."""
    # Users can enter any email address at many providers.
    if name == "email" and claims.get("email_verified") not in (True, "true"):
        return None
    if name in claims:
        return claims[name]
    head, _, rest = name.partition(".")
    inner = claims.get(head)
    return _get_claim(inner, rest) if rest and isinstance(inner, dict) else None
