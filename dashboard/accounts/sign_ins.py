"""Records sign-ins, sign-outs and failed attempts in the audit log and the application log."""

import logging
from datetime import timedelta
from typing import Any

from django.contrib.auth.signals import user_login_failed
from django.db import transaction
from django.http import HttpRequest

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters
from dashboard.accounts.audit import ActionOutcome, ActionSource, redact_secrets
from dashboard.accounts.models import AuditEntry, User
from dashboard.accounts.request_info import get_client_ip_address

logger = logging.getLogger(__name__)

SIGN_IN, SIGN_OUT = "user.sign_in", "user.sign_out"
# An unknown username is never logged, because it may be a password typed into the wrong field.
NO_SUCH_USER = "an unknown username"
# Failed attempts with the same IP address and username share one entry for this long, so that they can't fill the disk.
_TOGETHER = timedelta(minutes=15)
# A caller can influence the reason, so different reasons are limited as well.
_REASONS_KEPT, _REASON_LENGTH = 10, 2000


def record_sign_in_or_sign_out(request: HttpRequest, user: User, action: str, detail: str = "") -> None:
    address = get_client_ip_address(request)
    logger.info("%s signed %s from %s.", user.username, "in" if action == SIGN_IN else "out", address)
    _create_audit_entry(user.username, user, action, address, ActionOutcome.DONE, detail)


def record_refused_sign_in(
    request: HttpRequest, who: str, reason: str, user: User | None = None, details: dict[str, str] | None = None
) -> None:
    """Record a refusal for a reason other than a wrong password. Identical ones within 15 minutes count once."""
    who, address = who[:150], get_client_ip_address(request)
    recent = AuditEntry.objects.filter(action=SIGN_IN, who=who, address=address, at__gte=clock.now() - _TOGETHER)
    reasons = list(recent.filter(outcome=ActionOutcome.REFUSED).values_list("detail", flat=True))
    if reason[:_REASON_LENGTH] not in reasons and len(reasons) < _REASONS_KEPT:
        logger.warning("Sign-in refused: %s from %s. %s", who, address, reason)
        _create_audit_entry(
            who, user, SIGN_IN, address, ActionOutcome.REFUSED, reason[:_REASON_LENGTH], redact_secrets(details)
        )


def _record_failed_attempt(credentials: dict[str, Any], request: HttpRequest | None = None, **_: Any) -> None:
    """Record a failed sign-in, merging it with recent failures for the same user and IP address."""
    if request is None:
        return
    user = User.objects.filter(username=remove_nul_characters(str(credentials.get("username", "")))).first()
    who, address = user.username if user else NO_SUCH_USER, get_client_ip_address(request)
    logger.warning("Sign-in refused: %s from %s.", who, address)
    reason = "Incorrect username or password" if user is None or user.is_active else "The member is deactivated"
    with transaction.atomic():
        same = AuditEntry.objects.select_for_update().filter(
            action=SIGN_IN, who=who, address=address, outcome=ActionOutcome.REFUSED, at__gte=clock.now() - _TOGETHER
        )
        entry = same.filter(intent__has_key="tries").order_by("-id").first()
        if entry is None:
            _create_audit_entry(who, user, SIGN_IN, address, ActionOutcome.REFUSED, f"{reason}.", {"tries": 1})
            return
        tries = entry.intent["tries"] + 1
        entry.intent, entry.finished_at = {"tries": tries}, clock.now()
        entry.detail = f"{reason} ({tries:,} attempts)."
        entry.save(update_fields=["intent", "detail", "finished_at"])


def _create_audit_entry(
    who: str,
    user: User | None,
    action: str,
    address: str | None,
    outcome: ActionOutcome,
    detail: str,
    intent: dict[str, Any] | None = None,
) -> None:
    AuditEntry.objects.create(
        user=user,
        who=who,
        via=ActionSource.PAGE.value,
        action=action,
        subject=user.username if user else "",
        intent=intent or {},
        outcome=outcome.value,
        detail=detail,
        finished_at=clock.now(),
        address=address,
    )


def connect_signals() -> None:
    """Connect the receiver for failed sign-ins. Calling this twice is safe."""
    user_login_failed.connect(_record_failed_attempt, dispatch_uid="refused sign-ins")
