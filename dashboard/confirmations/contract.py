"""Issuing a confirmation token for a preview, and checking it when the action is about to run."""

from __future__ import annotations

import hashlib
import secrets
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from django.utils import timezone

from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.confirmations.models import Confirmation
from dashboard.confirmations.preview import Preview, describe_messages

LIFETIME: Final = timedelta(hours=1)


@dataclass(frozen=True, slots=True)
class Consent:
    """What a user or program has agreed to. The default covers only an action that needs no confirmation.

    `token` is from `issue_token`. `typed` is what the user typed on a page, and None elsewhere. `include_new` extends
    a token to messages that have arrived since. `expected_messages` is the most that a program expects to be destroyed.
    `unchecked` is for released API calls and commands, which run without a token or a count.
    """

    token: str = ""
    typed: str | None = None
    include_new: bool = False
    expected_messages: int | None = None
    unchecked: bool = False

    @property
    def is_checked(self) -> bool:
        """The action needs a count before it runs."""
        return not self.unchecked or bool(self.token) or self.expected_messages is not None


NO_CONSENT: Final = Consent()
UNCHECKED: Final = Consent(unchecked=True)


class ConfirmationRequiredError(ActRefusedError):
    """The action did not run. `reason` says why a confirmation was rejected, and is empty if there was none.

    `has_grown` is true if the action would destroy more than was confirmed.
    """

    def __init__(self, preview: Preview, reason: str = "", *, has_grown: bool = False) -> None:
        super().__init__(f"{reason or f'This needs a confirmation. {preview.summary}'} Nothing was changed.")
        self.preview = preview
        self.reason = reason
        self.has_grown = has_grown


def issue_token(actor: Actor, preview: Preview) -> str:
    """Store what a preview shows, and return a token with which the same user can confirm it once."""
    now, token = timezone.now(), secrets.token_hex(12)
    Confirmation.objects.filter(expires_at__lt=now).delete()
    Confirmation.objects.create(
        token_digest=_digest(token),
        user_id=actor.rights.user_id,
        request_digest=preview.digest(),
        allowance=Allowance.of(preview.losses).as_json(),
        expires_at=now + LIFETIME,
    )
    return token


def authorize(actor: Actor, preview: Preview, consent: Consent) -> Allowance:
    """Return what an action may destroy, and use up its token. Raises ConfirmationRequiredError.

    `preview` must have been counted just now. An action that can stop at a count by itself may pass one without losses,
    and then stops at `Allowance.limit_for`.
    """
    expected, total = consent.expected_messages, preview.messages
    if expected is not None and (total is None or total > expected):
        reason = f"This would delete {describe_messages(total)}, but at most {expected:,} were expected."
        raise ConfirmationRequiredError(preview, reason, has_grown=True)
    if consent.token:
        return _redeem(actor, preview, consent)
    if expected is not None:
        # A count says nothing about consumers.
        limits = {loss.key: (loss.messages, None) for loss in preview.losses}
        return Allowance(dict(limits), spare=expected - preview.known_messages)
    if consent.unchecked:
        return Allowance(unlimited=True)
    if preview.needs_confirmation:
        raise ConfirmationRequiredError(preview)
    return Allowance.of(preview.losses)


def _redeem(actor: Actor, preview: Preview, consent: Consent) -> Allowance:
    rows = Confirmation.objects.filter(
        token_digest=_digest(consent.token), user=actor.rights.user_id, expires_at__gte=timezone.now()
    )
    row = rows.first()
    # Of two requests with the same token, only one deletes the row.
    if row is None or not rows.delete()[0]:
        raise ConfirmationRequiredError(preview, "This confirmation has expired or was already used.")
    if row.request_digest != preview.digest():
        raise ConfirmationRequiredError(preview, "The request has changed since the preview.")
    allowance = Allowance.from_json(row.allowance)
    if consent.include_new:
        allowance.limits = dict.fromkeys(allowance.limits, (None, None))
    try:
        allowance.check(preview.losses)
    except MoreThanConfirmedError as error:
        raise ConfirmationRequiredError(preview, str(error), has_grown=True) from error
    if consent.typed is not None and preview.typed and consent.typed.strip() != preview.typed.strip():
        raise ConfirmationRequiredError(preview, f"Type {preview.typed} to confirm.")
    return allowance


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()
