"""Finds the API tokens that something still uses, and that are about to expire."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from django.db.models import F

from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.system import SystemKind
from dashboard.accounts.models import ApiToken
from dashboard.accounts.tokens import MCP_TOKEN_NAME

_WARN_BEFORE = timedelta(days=7)
# Long enough for a weekly pipeline.
_USED_WITHIN = timedelta(days=8)
# A token that was created for less time is meant to expire.
_SHORT_LIVED = timedelta(days=15)


def list_expiring_tokens(now_ms: int) -> list[ApiToken]:
    """Return the tokens in use that expire soon or have just expired, the earliest first."""
    now = datetime.fromtimestamp(now_ms / 1000, UTC)
    tokens = ApiToken.objects.filter(
        user__is_active=True,
        last_used_at__gte=now - _USED_WITHIN,
        expires_at__lte=now + _WARN_BEFORE,
        expires_at__gt=F("created_at") + _SHORT_LIVED,
    )
    return list(tokens.exclude(name=MCP_TOKEN_NAME).select_related("user").order_by("expires_at", "pk"))


def iter_token_faults(now_ms: int) -> Iterator[Finding]:
    for token in list_expiring_tokens(now_ms):
        name = f"{token.name} (owner: {token.user.username})"
        state = "has expired" if token.has_expired else "is about to expire"
        yield Finding(
            kind=SystemKind.TOKEN,
            code=str(token.pk),
            label=name,
            title=f"API token {name} {state}",
            detail=f"Valid until {token.expires_at:%Y-%m-%d}. Last used on {token.last_used_at:%Y-%m-%d}.",
            advice="Create a new token, switch the clients to it, then revoke the old token.",
            severity=Severity.WARNING,
        )
