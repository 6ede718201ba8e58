"""allauth's forms, with Warren's labels, error messages and throttling."""

import math
from typing import Any

from allauth.core.internal.cryptokit import normalize_user_code
from allauth.mfa.adapter import get_adapter
from allauth.mfa.base.forms import AuthenticateForm
from allauth.mfa.models import Authenticator
from allauth.mfa.totp.forms import ActivateTOTPForm
from allauth.mfa.totp.internal.auth import SECRET_SESSION_KEY
from allauth.mfa.webauthn.forms import AddWebAuthnForm, AuthenticateWebAuthnForm
from cryptography.fernet import InvalidToken
from django import forms
from django.conf import settings
from django.contrib.auth import authenticate
from django.db import transaction
from django.http import HttpRequest, QueryDict

from brokers.core import clock
from dashboard.accounts.models import User
from dashboard.accounts.second_factor.models import CodeAttempts
from dashboard.accounts.throttle import format_wait_time, get_lockout_duration

# An app's code is accepted during three 30-second periods, so at most three codes are valid at once.
_VALID_AT_ONCE = 3
# allauth catches only some of the errors that fido2 raises for a malformed credential.
_CREDENTIAL_ERRORS = (forms.ValidationError, LookupError, AttributeError, TypeError, ValueError)
_PASSKEY_REJECTED = "The passkey could not be verified. Try again."


def _build_code_field(label: str, **attrs: Any) -> forms.CharField:
    widget = forms.TextInput({"autocomplete": "one-time-code", "inputmode": "numeric", "class": "mono", **attrs})
    return forms.CharField(label=label, max_length=40, widget=widget, error_messages={"required": "Enter a code."})


class CodeForm(AuthenticateForm):  # type: ignore[misc] # allauth has no types
    """Accepts a code from the authenticator app, or a recovery code."""

    code = _build_code_field("Code", autofocus=True)

    def clean_code(self) -> str:
        """Validate the code.

        A row lock makes a user's attempts run one at a time, so that parallel requests can't exceed the limit on failed
        attempts or use the same code twice.
        """
        with transaction.atomic():
            attempts, _ = CodeAttempts.objects.select_for_update().get_or_create(user=self.user)
            lockout = _get_lockout_error(attempts)
            error = lockout or self._check_code_and_record_attempt(attempts)
        if error:
            raise forms.ValidationError(error, code="locked" if lockout else "invalid")
        return str(self.cleaned_data["code"])

    def _check_code_and_record_attempt(self, attempts: CodeAttempts) -> str:
        code, error = normalize_user_code(self.cleaned_data["code"]), ""
        if code in attempts.used_codes:
            return "This code was already used. Wait for the next code."
        try:
            super().clean_code()
        except InvalidToken:
            return "Warren can't decrypt your second factor. Contact an administrator to reset it."
        except forms.ValidationError as invalid:
            error = invalid.messages[0]
            attempts.failures, attempts.failed_at = attempts.failures + 1, clock.now()
        else:
            attempts.failures = 0
            if self.authenticator.type == Authenticator.Type.TOTP:
                attempts.used_codes = [*attempts.used_codes, code][-_VALID_AT_ONCE:]
        attempts.save()
        return error


def _get_lockout_error(attempts: CodeAttempts) -> str:
    """Return an error message if the user is locked out for entering too many incorrect codes, or "" otherwise.

    Once the user has reached the limit on failures, every further incorrect code locks them out again.
    """
    if attempts.failures < settings.AXES_FAILURE_LIMIT or attempts.failed_at is None:
        return ""
    seconds = math.ceil((attempts.failed_at + get_lockout_duration() - clock.now()).total_seconds())
    return f"Too many incorrect codes. Try again in {format_wait_time(seconds)}." if seconds > 0 else ""


class PasskeyForm(AuthenticateWebAuthnForm):  # type: ignore[misc] # allauth has no types
    """Verifies a passkey at sign-in. Failed attempts don't lock the user out, because passkeys can't be guessed."""

    def clean_credential(self) -> Authenticator:
        """Return the passkey that signed the challenge."""
        try:
            return super().clean_credential()
        except _CREDENTIAL_ERRORS:
            raise forms.ValidationError(_PASSKEY_REJECTED) from None


class AddAppForm(ActivateTOTPForm):  # type: ignore[misc] # allauth has no types
    code = _build_code_field("Six-digit code from the app")

    def __init__(self, request: HttpRequest, user: User, data: QueryDict | None) -> None:
        """Keep the TOTP secret encrypted in the session until setup is complete. allauth would store plain text."""
        encrypted = None if data is None else request.session.get(SECRET_SESSION_KEY)
        super().__init__(user=user, data=data)
        if encrypted:
            self.secret = get_adapter().decrypt(encrypted)
        else:
            request.session[SECRET_SESSION_KEY] = get_adapter().encrypt(self.secret)


class AddPasskeyForm(AddWebAuthnForm):  # type: ignore[misc] # allauth has no types
    name = forms.CharField(label="Name", required=False, max_length=80)

    def clean(self) -> dict[str, Any]:
        """Verify the credential that the browser created."""
        if "credential" not in self.cleaned_data:
            raise forms.ValidationError(_PASSKEY_REJECTED)
        try:
            return dict(super().clean())
        except _CREDENTIAL_ERRORS:
            raise forms.ValidationError(_PASSKEY_REJECTED) from None


class ConfirmPasswordForm(forms.Form):
    """Asks the user to confirm their password. An incorrect password counts as a failed sign-in attempt."""

    rejection_message = "The password is incorrect."

    password = forms.CharField(
        label="Password",
        strip=False,
        widget=forms.PasswordInput({"autocomplete": "current-password", "autofocus": True}),
    )

    def __init__(self, request: HttpRequest, data: QueryDict | None) -> None:
        self.request = request
        super().__init__(data)

    def clean_password(self) -> str:
        password: str = self.cleaned_data["password"]
        if authenticate(self.request, username=self.request.user.get_username(), password=password) is None:
            raise forms.ValidationError(self.rejection_message)
        return password
