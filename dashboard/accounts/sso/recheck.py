"""Fetches each member's current groups from the provider, using their refresh token."""

import logging
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any

from cryptography.fernet import InvalidToken

from brokers.core import clock
from brokers.registry.credentials import get_fernet
from dashboard.accounts.sso.claims import Profile, SsoError
from dashboard.accounts.sso.http import ProviderDownError, RateLimitError
from dashboard.accounts.sso.identities import build_identity_updates, encrypt_refresh_token
from dashboard.accounts.sso.models import Identity
from dashboard.accounts.sso.oidc import OidcClient
from dashboard.accounts.sso.sync import sync_member_access
from dashboard.accounts.sso.token_errors import RevokedError, SetupError
from dashboard.core.config.sso import OidcConfig

logger = logging.getLogger(__name__)

_CONCURRENCY = 8
# The task starts again every minute.
_TIME_LIMIT_S = 50
_TASK_INTERVAL = timedelta(minutes=1)
# How many checks in a row may fail for one member while others succeed. A partial outage gets longer to end.
_MAX_REJECTIONS = 3
_MAX_OUTAGES = 10


@dataclass(frozen=True, slots=True)
class _RefreshResult:
    """The result of refreshing a user's groups: either their profile or an error.

    If the provider issued a new `refresh_token`, it must be stored even after an error, because the old token no longer
    works.
    """

    result: Profile | SsoError
    refresh_token: str = ""


def refresh_members_due_for_check(config: OidcConfig) -> None:
    """Refresh the groups of members who are due for a check, starting with the least recently checked."""
    due = (
        Identity.objects.filter(checked_at__lte=clock.now() - config.recheck_interval, user__is_active=True)
        .exclude(sealed_refresh_token=b"")
        .order_by("checked_at")
    )
    if not due.exists():
        return
    try:
        client = OidcClient(config)
    except SsoError as error:
        logger.warning("Could not recheck single sign-on members: %s", error)
        due.update(check_error=str(error))
        return
    deadline = clock.monotonic() + _TIME_LIMIT_S
    with ThreadPoolExecutor(_CONCURRENCY) as pool:
        # Tokens from a previous provider are never sent to the current one.
        while clock.monotonic() < deadline and (batch := list(due.filter(issuer=client.issuer)[:_CONCURRENCY])):
            claimed = list(filter(_try_reserve_identity, batch))
            outcomes = list(pool.map(partial(_refresh_profile, client), claimed))
            # Save successes first, because they show that a failure is not an outage.
            results = sorted(zip(claimed, outcomes, strict=True), key=lambda pair: isinstance(pair[1].result, SsoError))
            for identity, outcome in results:
                _save_refresh_result(config, identity, outcome)
            if outcomes and all(isinstance(outcome.result, ProviderDownError) for outcome in outcomes):
                return


def find_provider_error(config: OidcConfig) -> str:
    """Return the latest error if no member's check works, or ""."""
    checked = Identity.objects.filter(user__is_active=True).exclude(sealed_refresh_token=b"")
    if checked.filter(check_error="", checked_at__gt=clock.now() - config.recheck_interval - _TASK_INTERVAL).exists():
        return ""
    return checked.order_by("-checked_at").values_list("check_error", flat=True).first() or ""


def _try_reserve_identity(identity: Identity) -> bool:
    """Try to reserve an identity so that no other worker refreshes its groups. Return whether this succeeded.

    If two workers used the same single-use refresh token, the provider would revoke it.
    """
    unclaimed = Identity.objects.filter(pk=identity.pk, checked_at=identity.checked_at)
    identity.checked_at = clock.now()
    return bool(unclaimed.update(checked_at=identity.checked_at))


def _refresh_profile(client: OidcClient, identity: Identity) -> _RefreshResult:
    rotated = ""
    try:
        tokens = client.refresh_tokens(get_fernet().decrypt(bytes(identity.sealed_refresh_token)).decode())
        rotated = str(tokens.get("refresh_token") or "")
        profile = client.fetch_refreshed_profile(
            identity.subject, tokens, groups_in_userinfo=identity.groups_in_userinfo
        )
    except InvalidToken:
        return _RefreshResult(
            SetupError("No key in the key list decrypts the refresh token. The member must sign in again.")
        )
    except SsoError as error:
        return _RefreshResult(error, rotated)
    return _RefreshResult(profile)


def _save_refresh_result(config: OidcConfig, identity: Identity, outcome: _RefreshResult) -> None:
    fields: dict[str, Any]
    if isinstance(outcome.result, Profile):
        fields = build_identity_updates(outcome.result, identity) | {"refreshed_at": clock.now()}
    elif isinstance(outcome.result, RevokedError):
        fields = {"revoked": True, "groups": [], "sealed_refresh_token": b"", "check_error": ""}
    else:
        logger.warning("Could not recheck a single sign-on member: %s", outcome.result)
        fields = {"check_error": str(outcome.result)} | _count_isolated_failure(config, identity, outcome.result)
        if outcome.refresh_token:
            fields["sealed_refresh_token"] = encrypt_refresh_token(outcome.refresh_token)
    # A sign-in during the check has newer data, and has changed `checked_at`.
    if Identity.objects.filter(pk=identity.pk, checked_at=identity.checked_at).update(**fields):
        sync_member_access(identity.pk)


def _count_isolated_failure(config: OidcConfig, identity: Identity, error: SsoError) -> dict[str, Any]:
    """Return the fields to save if this check failed while another member's latest check succeeded.

    At the limit, the member loses their groups but keeps the refresh token, so a successful check restores access.
    """
    working = Identity.objects.filter(
        issuer=identity.issuer, check_error="", refreshed_at__gt=clock.now() - config.recheck_interval - _TASK_INTERVAL
    )
    if isinstance(error, RateLimitError | SetupError) or not working.exclude(pk=identity.pk).exists():
        return {}
    failures = identity.isolated_failures + 1
    limit = _MAX_OUTAGES if isinstance(error, ProviderDownError) else _MAX_REJECTIONS
    return {"isolated_failures": failures} | ({"groups": []} if failures >= limit else {})
