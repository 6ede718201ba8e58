"""Sign-ins, sign-outs and refused tries: in the audit trail, and in the log with user and address."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import Any

from django.contrib.auth.signals import user_login_failed
from django.db import transaction
from django.http import HttpRequest
from django.utils import timezone

from dashboard.accounts.address import client_address
from dashboard.accounts.audit import ActOutcome, Via
from dashboard.accounts.models import AuditEntry, User

logger = logging.getLogger(__name__)

SIGN_IN, SIGN_OUT = "user.sign_in", "user.sign_out"
# Who types a password into the wrong field must not find it in a log.
NO_SUCH_USER = "an unknown username"
# Refused tries from one address with one name are one entry for so long, or anybody could fill the disk.
_TOGETHER = timedelta(minutes=15)


def note(request: HttpRequest, user: User, action: str) -> None:
    """Write down that somebody signed in or out."""
    address = client_address(request)
    logger.info("%s signed %s from %s.", user.username, "in" if action == SIGN_IN else "out", address)
    _write(user.username, user, action, address, ActOutcome.DONE, "")


def _refused(credentials: dict[str, Any], request: HttpRequest | None = None, **_: Any) -> None:
    """Write down a refused try, together with those before it."""
    if request is None:
        return
    user = User.objects.filter(username=str(credentials.get("username", "")).replace("\x00", "")).first()
    who, address = user.username if user else NO_SUCH_USER, client_address(request)
    logger.warning("Sign-in refused: %s from %s.", who, address)
    with transaction.atomic():
        same = AuditEntry.objects.select_for_update().filter(
            action=SIGN_IN, who=who, address=address, outcome=ActOutcome.REFUSED, at__gte=timezone.now() - _TOGETHER
        )
        entry = same.order_by("-id").first()
        if entry is None:
            _write(who, user, SIGN_IN, address, ActOutcome.REFUSED, "1 attempt.", {"tries": 1})
            return
        tries = entry.intent["tries"] + 1
        entry.intent, entry.sentence, entry.finished_at = {"tries": tries}, f"{tries:,} attempts.", timezone.now()
        entry.save(update_fields=["intent", "sentence", "finished_at"])


def _write(
    who: str,
    user: User | None,
    action: str,
    address: str | None,
    outcome: ActOutcome,
    sentence: str,
    intent: dict[str, int] | None = None,
) -> None:
    AuditEntry.objects.create(
        user=user,
        who=who,
        via=Via.PAGE.value,
        action=action,
        subject=user.username if user else "",
        intent=intent or {},
        outcome=outcome.value,
        sentence=sentence,
        finished_at=timezone.now(),
        address=address,
    )


def connect() -> None:
    """Listen for refused tries. Safe to call twice."""
    user_login_failed.connect(_refused, dispatch_uid="refused sign-ins")
