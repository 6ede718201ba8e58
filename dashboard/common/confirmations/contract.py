"""Issues and verifies the tokens that confirm destructive actions."""

import secrets
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from brokers.core import clock
from brokers.core.units.plurals import format_message_count
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.tokens import hash_token
from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.common.confirmations.models import Confirmation
from dashboard.common.confirmations.preview import Preview

LIFETIME: Final = timedelta(hours=1)


@dataclass(frozen=True, slots=True)
class Consent:
    """The confirmation that a user or API client sent with a destructive request.

    An instance with default values means that nothing was confirmed.

    - `token`: the confirmation token that was issued with the preview.
    - `typed`: the text that the user typed in the confirmation dialog, or None if there was no dialog.
    - `include_new`: whether messages that arrived after the preview may also be destroyed.
    - `expected_messages`: the maximum number of messages that may be destroyed.
    """

    token: str = ""
    typed: str | None = None
    include_new: bool = False
    expected_messages: int | None = None

    @property
    def requires_message_count(self) -> bool:
        """Whether even the messages that the request names must be counted before the action runs."""
        return bool(self.token) or self.typed is not None or self.expected_messages is not None


NO_CONSENT: Final = Consent()


class ConfirmationRequiredError(ActionRefusedError):
    """Raised if an action needs a confirmation before it can run.

    If the user did confirm but the confirmation was rejected, `reason` explains why. `has_grown` is true if it was
    rejected because the action would now destroy more than the user agreed to.
    """

    def __init__(self, preview: Preview, reason: str = "", *, has_grown: bool = False) -> None:
        super().__init__(f"{reason or f'This needs a confirmation. {preview.summary}'} Nothing was changed.")
        self.preview = preview
        self.reason = reason
        self.has_grown = has_grown

    def describe(self, how_to_proceed: str) -> str:
        """Return the error message with the affected queues, for an interface that has no dialog."""
        return " ".join(filter(None, (str(self), self.preview.describe_losses(), how_to_proceed)))


def issue_confirmation_token(actor: Actor, preview: Preview) -> str:
    """Return a single-use token that lets this user confirm the previewed action."""
    now, token = clock.now(), secrets.token_hex(12)
    Confirmation.objects.filter(expires_at__lt=now).delete()
    Confirmation.objects.create(
        token_digest=hash_token(token),
        user_id=actor.rights.user_id,
        request_digest=preview.compute_digest(),
        allowance=Allowance.from_losses(preview.losses).as_json(),
        expires_at=now + LIFETIME,
    )
    return token


def require_confirmation(actor: Actor, preview: Preview, consent: Consent) -> Allowance:
    """Check that a destructive action was confirmed, and return the limits on what it may destroy.

    Raises ConfirmationRequiredError if the confirmation is missing or invalid, for example because its token was
    already used. Outside a dialog, an explicit request needs a confirmation only for its side effects.

    The limits are based on the message counts in `preview`. If those counts may be outdated, the caller must count
    again and check the result against the limits.
    """
    expected, total = consent.expected_messages, preview.lost_message_count
    if expected is not None and (total is None or total > expected):
        reason = f"This would delete {format_message_count(total)}, but at most {expected:,} were expected."
        if preview.lost_routes:
            reason = f"{preview.summary} That is more than the {format_message_count(expected)} expected."
        raise ConfirmationRequiredError(preview, reason, has_grown=True)
    if consent.token:
        return _redeem_confirmation_token(actor, preview, consent)
    if expected is not None:
        # A count says nothing about consumers.
        limits = {loss.key: (loss.messages, None) for loss in preview.losses}
        return Allowance(dict(limits), spare=expected - preview.known_message_count)
    if preview.is_explicit and consent.typed is None:
        side_effects = [loss for loss in preview.losses if loss.is_side_effect]
        if not any(loss.is_harmful for loss in side_effects):
            return Allowance(Allowance.from_losses(side_effects).limits, unlimited=True)
    if preview.needs_confirmation:
        raise ConfirmationRequiredError(preview)
    return Allowance.from_losses(preview.losses)


def _redeem_confirmation_token(actor: Actor, preview: Preview, consent: Consent) -> Allowance:
    rows = Confirmation.objects.filter(
        token_digest=hash_token(consent.token), user=actor.rights.user_id, expires_at__gte=clock.now()
    )
    row = rows.first()
    # Of two requests with the same token, only one deletes the row.
    if row is None or not rows.delete()[0]:
        raise ConfirmationRequiredError(preview, "This confirmation has expired or was already used.")
    if row.request_digest != preview.compute_digest():
        raise ConfirmationRequiredError(preview, "The request has changed since the preview.")
    allowance = Allowance.from_json(row.allowance)
    if consent.include_new:
        allowance.limits = dict.fromkeys(allowance.limits, (None, None))
    try:
        allowance.check_losses_within_limits(preview.losses)
    except MoreThanConfirmedError as error:
        raise ConfirmationRequiredError(preview, str(error), has_grown=True) from error
    if consent.typed is not None and preview.typed and consent.typed.strip() != preview.typed.strip():
        raise ConfirmationRequiredError(preview, f"Type {preview.typed} to confirm.")
    return allowance
