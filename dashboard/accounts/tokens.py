"""Creates and verifies API tokens, which are shown once and stored only as hashes."""

import hashlib
import secrets
from datetime import datetime, timedelta

from django.db.models import Q

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import ApiToken, Role, User

SCHEME = "wrn_"
MAX_PER_MEMBER = 50
# `warren mcp` extends its own token whenever the token is used.
MCP_TOKEN_NAME = "warren mcp"  # noqa: S105 - not a secret
# `last_used_at` is updated at most this often, so that a busy token doesn't cause a write per request.
USE_NOTED_EVERY = timedelta(minutes=1)
_PREFIX_LENGTH = 12


def create_token(
    user: User,
    name: str,
    expires: datetime | None = None,
    role: Role = Role.ADMINISTRATOR,
    broker: Broker | None = None,
    team: Team | None = None,
    *,
    assistants_act: bool = False,
    allow_message_loss: bool = False,
) -> tuple[str, ApiToken]:
    """Create an API token, and return its secret and its database row.

    The secret is `wrn_` followed by 32 random bytes in URL-safe base64, and is never stored in full. The token has the
    user's permissions, but no role higher than `role`. `broker` and `team` limit it further. If `expires` is None, it
    never expires.
    """
    text = SCHEME + secrets.token_urlsafe(32)
    row = ApiToken.objects.create(
        user=user,
        name=name[:80],
        prefix=text[:_PREFIX_LENGTH],
        digest=hash_token(text),
        expires_at=expires,
        role=role.value,
        broker=broker,
        team=team,
        assistants_act=assistants_act,
        allow_message_loss=allow_message_loss,
    )
    return text, row


def can_token_run_ai_assistant_actions(user: User) -> bool:
    """Return whether the user's current API token lets an AI assistant replay and purge messages."""
    return user.token is not None and user.token.assistants_act


def build_token_audit_details(
    name: str,
    expires: datetime | None,
    role: Role,
    broker: Broker | None,
    team: Team | None = None,
    *,
    assistants_act: bool = False,
    allow_message_loss: bool = False,
) -> dict[str, str | bool | None]:
    return {
        "name": name,
        "expires": expires.isoformat() if expires else None,
        "role_limit": None if role == Role.ADMINISTRATOR else role.value,
        "broker": broker.name if broker else None,
        "team": team.name if team else None,
        "assistants_act": assistants_act,
        "allow_message_loss": allow_message_loss,
    }


def authenticate_token(text: str) -> User | None:
    """Return the user who owns an API token, or None if the token is invalid or the user is inactive.

    The user's `token` attribute is set to the token's database row. This takes one query, plus at most one write per
    minute to update `last_used_at`.

    The token is looked up by its SHA-256 hash, so the lookup time reveals nothing about stored tokens. Tokens have 256
    random bits, so they don't need a slow password hash.
    """
    if not text.startswith(SCHEME):
        return None
    now = clock.now()
    row = ApiToken.objects.select_related("user").filter(digest=hash_token(text), user__is_active=True).first()
    if row is None or row.user.has_access_expired or row.has_expired:
        return None
    due = now - USE_NOTED_EVERY
    if row.last_used_at is None or row.last_used_at < due:
        unnoted = Q(last_used_at__isnull=True) | Q(last_used_at__lt=due)
        ApiToken.objects.filter(unnoted, pk=row.pk).update(last_used_at=now)
    row.user.token = row
    return row.user


def is_token_suspended(text: str) -> bool:
    """Return whether a token is refused only because its owner's single sign-on access has expired."""
    now = clock.now()
    rows = ApiToken.objects.filter(digest=hash_token(text), user__is_active=True, user__access_expires_at__lte=now)
    return rows.exclude(expires_at__lte=now).exists()


def extend_token_expiry(text: str, lifetime: timedelta) -> None:
    """Set a token to expire after `lifetime`, counted from now. This has no effect on a revoked token."""
    ApiToken.objects.filter(digest=hash_token(text)).update(expires_at=clock.now() + lifetime)


def hash_token(text: str) -> str:
    """Return the hexadecimal SHA-256 digest under which a token is stored."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()
