"""Signal receivers that increment a counter whenever users, their roles or their API tokens change.

Open WebSockets watch this counter to know when to recheck permissions. It is updated in the same transaction as the
change. Signing out also increments it, so that the session's WebSockets close.
"""

from typing import Any

from django.contrib.auth.signals import user_logged_in, user_logged_out
from django.db.models.signals import post_delete, post_save

from dashboard.accounts.models import ApiToken, Grant, User
from dashboard.accounts.rights import increment_epoch
from dashboard.accounts.sessions import start_session

# Signing in updates this field, which doesn't affect permissions.
_HARMLESS = frozenset({"last_login"})


def _on_save(*, update_fields: frozenset[str] | None = None, **_: Any) -> None:
    if update_fields is None or not frozenset(update_fields) <= _HARMLESS:
        increment_epoch()


def _on_delete_or_sign_out(**_: Any) -> None:
    increment_epoch()


def connect_signals() -> None:
    """Connect the signal receivers. Calling this twice is safe."""
    for model in (Grant, User, ApiToken):
        uid = f"rights-epoch-{model.__name__}"
        post_save.connect(_on_save, sender=model, dispatch_uid=uid)
        post_delete.connect(_on_delete_or_sign_out, sender=model, dispatch_uid=uid)
    user_logged_in.connect(start_session, dispatch_uid="session lifetimes")
    user_logged_out.connect(_on_delete_or_sign_out, dispatch_uid="rights-epoch-sign-out")
