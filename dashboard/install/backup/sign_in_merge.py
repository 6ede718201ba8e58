"""Gives a restored user their latest password, second factors and single sign-on state."""

from collections.abc import Collection, Iterator
from typing import Any

import msgspec
from allauth.mfa.models import Authenticator

from dashboard.accounts.models import User
from dashboard.accounts.second_factor.models import CodeAttempts
from dashboard.accounts.sso.models import Identity
from dashboard.core.config.keys.fingerprints import identify_key
from dashboard.core.config.keys.registry import SECOND_FACTORS
from dashboard.install.backup import rows
from dashboard.install.backup.history import History

Row = dict[str, Any]
_PASSWORD_FIELDS = ("kind", "password", "must_change_password", "should_change_password")
_PASSWORD_ACTIONS = ("user.password", "user.reset_password", "user.accept_invitation", "user.link")
_FACTOR_ACTIONS = ("user.recovery_codes", *(f"user.second_factor.{verb}" for verb in ("add", "remove", "reset")))
_OMITTED = b"omitted"


class SignInState(msgspec.Struct):
    """A user's credentials. `password` and `expiry` are fields of the user, and the rest are rows without IDs."""

    password: Row
    expiry: Row
    factors: list[Row]
    attempts: list[Row]
    identities: list[Row]

    def list_differences(self, other: SignInState) -> list[str]:
        differs = {
            "password": self.password != other.password,
            "second factors": _summarize_factors(self.factors) != _summarize_factors(other.factors),
            "single sign-on access": self.expiry != other.expiry,
        }
        return [name for name, is_different in differs.items() if is_different]

    def omit_encrypted_values(self) -> None:
        """Remove the values that a key rotation would have to re-encrypt."""
        for factor in self.factors:
            factor["data"] = SECOND_FACTORS.replace_ciphertext(factor["data"], _OMITTED)
        for identity in self.identities:
            identity["sealed_refresh_token"] = _OMITTED if identity["sealed_refresh_token"] else b""


def load_sign_in_state(user: User) -> SignInState:
    return SignInState(
        {name: getattr(user, name) for name in _PASSWORD_FIELDS},
        {"access_expires_at": user.access_expires_at},
        *(_load_rows(model, user) for model in (Authenticator, CodeAttempts, Identity)),
    )


def merge_sign_in_state(user: User, known: SignInState, history: History, lost: Collection[Any]) -> Iterator[str]:
    """Apply the state that the replaced database had, unless the backup's is newer. Describe each change.

    `lost` has the models whose tables couldn't be read in the replaced database.
    """
    restored, name = load_sign_in_state(user), user.username
    if known.password != restored.password and not history.is_backup_newer(name, _PASSWORD_ACTIONS):
        User.objects.filter(pk=user.pk).update(**known.password)
        yield f"previous password of {name}"
    if Authenticator not in lost and known.factors != restored.factors:
        backup_wins = history.is_backup_newer(name, _FACTOR_ACTIONS)
        latest, other = (restored.factors, known.factors) if backup_wins else (known.factors, restored.factors)
        factors = [_merge_factor(factor, other) for factor in latest]
        for factor in factors:
            if SECOND_FACTORS.get_ciphertext(factor["data"]) == _OMITTED:
                factor["data"] = SECOND_FACTORS.build_discarded_value(factor["data"])
                yield f"second factor of {name}: this backup lacks the latest one, so run `reset_second_factor`"
        _replace_rows(Authenticator, user, factors)
        if _summarize_factors(restored.factors) - _summarize_factors(factors):
            yield f"removed second factors or used recovery codes of {name}"
    if known.attempts:
        _replace_rows(CodeAttempts, user, known.attempts)
    had_access = not user.has_access_expired
    if _merge_identity(user, known, restored):
        User.objects.filter(pk=user.pk).update(**known.expiry)
        if had_access and User.objects.get(pk=user.pk).has_access_expired:
            yield f"single sign-on access of {name}"


def _merge_factor(factor: Row, others: list[Row]) -> Row:
    data = dict(factor["data"])
    for other in others:
        if (other["type"], other["created_at"]) == (factor["type"], factor["created_at"]):
            if "used_mask" in data:
                data["used_mask"] |= other["data"]["used_mask"]
            own, alternative = (SECOND_FACTORS.get_ciphertext(row["data"]) for row in (factor, other))
            if not identify_key(own) and alternative != _OMITTED:
                data = SECOND_FACTORS.replace_ciphertext(data, alternative)
    return factor | {"data": data}


def _summarize_factors(factors: list[Row]) -> set[tuple[Any, ...]]:
    return {(row["type"], row["created_at"], row["data"].get("used_mask")) for row in factors}


def _merge_identity(user: User, known: SignInState, restored: SignInState) -> bool:
    """Keep the identity that was checked with the provider last. Return whether that is the known one."""
    old = restored.identities[0] if restored.identities else None
    if not known.identities:
        return known.expiry["access_expires_at"] is not None
    identity = dict(known.identities[0])
    if old and old["checked_at"] > identity["checked_at"]:
        return False
    if (token := bytes(identity["sealed_refresh_token"])) and not identify_key(token) and (old or token == _OMITTED):
        identity["sealed_refresh_token"] = old["sealed_refresh_token"] if old else b""
    if identity != old:
        Identity.objects.filter(issuer=identity["issuer"], subject=identity["subject"]).delete()
        _replace_rows(Identity, user, [identity])
    return True


def _load_rows(model: Any, user: User) -> list[Row]:
    found = model.objects.filter(user=user).order_by("pk").values()
    return [{name: value for name, value in row.items() if name not in {"id", "user_id"}} for row in found]


def _replace_rows(model: Any, user: User, values: list[Row]) -> None:
    model.objects.filter(user=user).delete()
    rows.insert_rows(model, [row | {"user_id": user.pk} for row in values])
