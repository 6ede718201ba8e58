"""The second step of signing in. Until it succeeds, the session is anonymous."""

import json

from allauth.account.internal.stagekit import clear_login
from allauth.account.stages import LoginStageController
from allauth.mfa.models import Authenticator
from allauth.mfa.stages import AuthenticateStage
from allauth.mfa.webauthn.internal.auth import begin_authentication
from django.conf import settings
from django.contrib import messages
from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods

from dashboard.accounts import sign_ins
from dashboard.accounts.models import User
from dashboard.accounts.second_factor.forms import CodeForm, PasskeyForm
from dashboard.accounts.second_factor.policy import get_factors

_SIGN_IN_METHODS = {
    Authenticator.Type.TOTP: "Used a password and an authenticator app.",
    Authenticator.Type.WEBAUTHN: "Used a password and a passkey.",
    Authenticator.Type.RECOVERY_CODES: "Used a password and a recovery code.",
}


@login_not_required
@sensitive_post_parameters()
@require_http_methods(["GET", "POST"])
def verify_second_factor(request: HttpRequest) -> HttpResponse:
    """Accept a code or a passkey from a user who has entered the correct password."""
    stage = LoginStageController.enter(request, AuthenticateStage.key)
    if stage is None or "cancel" in request.POST:
        if stage is not None:
            clear_login(request)
        elif request.method == "POST" and not request.user.is_authenticated:
            messages.warning(request, "The sign-in timed out. Enter your password again.")
        return redirect(settings.LOGIN_URL)
    user: User = stage.login.user
    uses_passkey = "credential" in request.POST
    code_form = CodeForm(user=user, data=request.POST if request.method == "POST" and not uses_passkey else None)
    passkey_form = PasskeyForm(user=user, data=request.POST if uses_passkey else None)
    form = passkey_form if uses_passkey else code_form
    if form.is_valid():
        form.save()
        authenticator = form.cleaned_data["credential"] if uses_passkey else form.authenticator
        stage.login.signal_kwargs = {"detail": _SIGN_IN_METHODS[authenticator.type]}
        if authenticator.type == Authenticator.Type.RECOVERY_CODES:
            _warn_that_recovery_code_was_used(request, authenticator)
        response: HttpResponse = stage.exit()
        return response
    if form.is_bound:
        problem = (
            "there were too many incorrect codes" if form.has_error("code", "locked") else "the second factor failed"
        )
        sign_ins.record_refused_sign_in(request, user.username, f"The password was correct, but {problem}.", user)
    types = set(get_factors(user).values_list("type", flat=True))
    has_app = Authenticator.Type.TOTP in types
    code_form.fields["code"].label = "Authenticator or recovery code" if has_app else "Recovery code"
    context = {
        "username": user.username,
        "code_form": code_form,
        "passkey_form": passkey_form,
        "passkey_options": json.dumps(begin_authentication(user)) if Authenticator.Type.WEBAUTHN in types else "",
    }
    return render(request, "accounts/second_factor/verify.html", context, status=422 if form.is_bound else 200)


def _warn_that_recovery_code_was_used(request: HttpRequest, codes: Authenticator) -> None:
    codes.refresh_from_db()
    left = len(codes.wrap().get_unused_codes())
    messages.warning(
        request,
        f"You used a recovery code and have {left} left. If you lost a device, replace it under "
        "“Sign-in security” in the account menu.",
    )
