"""API tokens: made once, shown once, kept as a hash."""

from __future__ import annotations

import hashlib
import secrets
from datetime import datetime, timedelta

from django.db.models import Q
from django.utils import timezone

from brokers.registry.models import Broker
from dashboard.accounts.models import ApiToken, Role, User

SCHEME = "wrn_"
# How often last_used_at is written: a token that asks ten times a second costs one write a minute.
USE_NOTED_EVERY = timedelta(minutes=1)
_PREFIX_LENGTH = 12


def create(
    user: User,
    name: str,
    expires: datetime | None = None,
    role: Role = Role.ADMINISTRATOR,
    broker: Broker | None = None,
    *,
    assistants_act: bool = False,
) -> tuple[str, ApiToken]:
    """Make a token; return its text, which is stored nowhere, and its row.

    The text is `wrn_` and 32 random bytes in URL-safe base64. `expires` is the moment from which it is refused;
    None: never. It gives the person's rights, up to `role`, and with a `broker` on that one alone.
    """
    text = SCHEME + secrets.token_urlsafe(32)
    row = ApiToken.objects.create(
        user=user,
        name=name[:80],
        prefix=text[:_PREFIX_LENGTH],
        digest=digest(text),
        expires_at=expires,
        role=role.value,
        broker=broker,
        assistants_act=assistants_act,
    )
    return text, row


def lets_assistants_act(user: User) -> bool:
    """Tell whether the token by which a person signed in lets an AI assistant replay and purge messages."""
    return user.token is not None and user.token.assistants_act


def intent(
    name: str, expires: datetime | None, role: Role, broker: Broker | None, *, assistants_act: bool = False
) -> dict[str, str | bool | None]:
    """Return what the audit trail keeps of a token that is to be made."""
    return {
        "name": name,
        "expires": expires.isoformat() if expires else None,
        "role": role.value,
        "broker": broker.name if broker else None,
        "assistants_act": assistants_act,
    }


def user_of(text: str) -> User | None:
    """Return whose token this is, bound by it; None where it is unknown, revoked or expired, or they are deactivated.

    One query; one more at most once a minute, which notes the use. The lookup is by SHA-256 of the text, so its
    timing tells nothing about stored tokens; a slow hash is not needed for 256 random bits.
    """
    if not text.startswith(SCHEME):
        return None
    now = timezone.now()
    row = ApiToken.objects.select_related("user").filter(digest=digest(text), user__is_active=True).first()
    if row is None or (row.expires_at is not None and row.expires_at <= now):
        return None
    due = now - USE_NOTED_EVERY
    if row.last_used_at is None or row.last_used_at < due:
        unnoted = Q(last_used_at__isnull=True) | Q(last_used_at__lt=due)
        ApiToken.objects.filter(unnoted, pk=row.pk).update(last_used_at=now)
    row.user.token = row
    return row.user


def extend(text: str, lifetime: timedelta) -> None:
    """Let a token expire `lifetime` from now. A revoked token stays revoked."""
    ApiToken.objects.filter(digest=digest(text)).update(expires_at=timezone.now() + lifetime)


def digest(text: str) -> str:
    """Return what is stored of a token: SHA-256 in hexadecimal."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()
