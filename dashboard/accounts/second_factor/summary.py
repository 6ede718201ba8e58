"""Summarizes a user's second factors for display."""

from dataclasses import dataclass
from datetime import datetime

from allauth.mfa.models import Authenticator

from dashboard.accounts.models import User
from dashboard.accounts.second_factor.policy import get_factors, is_second_factor_required
from dashboard.core.config.keys.fingerprints import identify_key
from dashboard.core.config.keys.registry import SECOND_FACTORS


@dataclass(frozen=True, slots=True)
class Factor:
    """An authenticator app or a passkey."""

    id: int
    name: str
    added_at: datetime
    used_at: datetime | None


@dataclass(frozen=True, slots=True)
class FactorSummary:
    """A user's second factors. `codes_left` counts the recovery codes that still work."""

    factors: list[Factor]
    has_app: bool
    codes_left: int
    is_required: bool


def describe_factor(factor: Authenticator) -> str:
    """Return a second factor's display name: `Authenticator app` or `Passkey “name”`."""
    return "Authenticator app" if factor.type == Authenticator.Type.TOTP else f"Passkey “{factor.data['name']}”"


def summarize_factors(user: User) -> FactorSummary:
    rows = list(get_factors(user))
    codes = Authenticator.objects.filter(user=user, type=Authenticator.Type.RECOVERY_CODES).first()
    return FactorSummary(
        factors=[Factor(row.pk, describe_factor(row), row.created_at, row.last_used_at) for row in rows],
        has_app=any(row.type == Authenticator.Type.TOTP for row in rows),
        codes_left=_count_unused_codes(codes) if codes else 0,
        is_required=is_second_factor_required(user),
    )


def _count_unused_codes(codes: Authenticator) -> int:
    return len(codes.wrap().get_unused_codes()) if identify_key(SECOND_FACTORS.get_ciphertext(codes.data)) else 0
