"""Signing in through the identity provider, and linking a local account to it."""

from typing import Any
from urllib.parse import urlencode

from django import forms
from django.conf import settings
from django.contrib import messages
from django.contrib.auth import SESSION_KEY
from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render, resolve_url
from django.urls import path, reverse
from django.utils.http import url_has_allowed_host_and_scheme
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_GET, require_http_methods

from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.models import User
from dashboard.accounts.second_factor.forms import ConfirmPasswordForm
from dashboard.accounts.sso import identities
from dashboard.accounts.sso.backend import audit_refused_sign_in, start_session
from dashboard.accounts.sso.claims import Profile, SsoError
from dashboard.accounts.sso.consent import record_failed_consent, should_ask_for_consent
from dashboard.accounts.sso.oidc import OidcClient, pop_sign_in_state
from dashboard.accounts.sso.proxy import read_profile_from_headers
from dashboard.accounts.views.own_account import redirect_to_external_site
from dashboard.core.config.sso import OidcConfig

# Anyone can start a sign-in, and each attempt stores a session.
_ANONYMOUS_SESSION_S = 15 * 60


class LinkForm(ConfirmPasswordForm):
    """Asks for the member's password before their account is linked to single sign-on.

    Otherwise, anyone at an unattended browser could link the account to their own single sign-on identity.
    """

    rejection_message = "This is not your current password."

    password = forms.CharField(
        label="Current password",
        strip=False,
        widget=forms.PasswordInput({"autocomplete": "current-password", "autofocus": True}),
        error_messages={"required": "Enter your password."},
    )


@login_not_required
@require_GET
def sign_in(request: HttpRequest) -> HttpResponse:
    """Redirect to the identity provider.

    This view uses GET, because the Content Security Policy doesn't let a form redirect to another origin.
    """
    next_url = request.GET.get("next", "")
    if not url_has_allowed_host_and_scheme(next_url, {request.get_host()}, require_https=request.is_secure()):
        next_url = ""
    if settings.WARREN_SSO.oidc is None:
        return redirect(settings.LOGIN_URL)
    try:
        response = OidcClient(settings.WARREN_SSO.oidc).start_authorization(request, next_url)
    except SsoError as error:
        return _refuse_sign_in(request, error, next_url)
    if SESSION_KEY not in request.session:
        request.session.set_expiry(_ANONYMOUS_SESSION_S)
    return response


@login_not_required
@require_GET
def callback(request: HttpRequest) -> HttpResponse:
    """Handle the redirect back from the identity provider, which completes either a sign-in or an account link."""
    config = settings.WARREN_SSO.oidc
    if config is None:
        return redirect(settings.LOGIN_URL)
    profile, next_url = None, ""
    try:
        state = pop_sign_in_state(request, config)
        next_url = state.get("next") or ""
        if state["data"].get("consent"):
            _finish_consent(request, config, state)
            return redirect(next_url or resolve_url(settings.LOGIN_REDIRECT_URL))
        client = OidcClient(config)
        profile = client.finish_authorization(request, state)
        needs_consent = should_ask_for_consent(client, profile)
        link_user_id = state["data"]["link_user_id"]
        if link_user_id is None:
            start_session(request, identities.get_or_create_authorized_member(profile))
        elif link_user_id == request.user.pk:
            _link_account_and_sign_in(request, profile)
        else:
            return _refuse_sign_in(request, SsoError("Your session ended before the account was linked. Try again."))
    except SsoError as error:
        return _refuse_sign_in(request, error, next_url, profile)
    if needs_consent:
        return client.start_authorization(request, next_url, consent=True)
    return redirect(next_url or resolve_url(settings.LOGIN_REDIRECT_URL))


def _finish_consent(request: HttpRequest, config: OidcConfig, state: dict[str, Any]) -> None:
    """Store the refresh token of a member who has just signed in. They stay signed in if there is none."""
    try:
        profile = OidcClient(config).finish_authorization(request, state)
    except SsoError as error:
        messages.warning(request, f"You're signed in, but Warren can't renew your access in the background. {error}")
        if request.user.pk and request.GET.get("error") in {"invalid_request", "invalid_scope"}:
            record_failed_consent(request.user.pk)
        return
    user = identities.get_or_create_authorized_member(profile)
    if user.pk != request.user.pk:
        # The user chose another account on the consent screen.
        start_session(request, user)
    if not profile.refresh_token:
        record_failed_consent(user.pk)


@sensitive_post_parameters()
@require_http_methods(["GET", "POST"])
def link(request: HttpRequest) -> HttpResponse:
    """Let a local member replace their password with single sign-on."""
    user, sso = request.user, settings.WARREN_SSO
    if not isinstance(user, User) or not user.is_local or not sso.enabled:
        return redirect(settings.LOGIN_REDIRECT_URL)
    form = LinkForm(request, request.POST if request.method == "POST" else None)
    if form.is_valid():
        try:
            if profile := read_profile_from_headers(request):
                _link_account_and_sign_in(request, profile)
                return redirect(settings.LOGIN_REDIRECT_URL)
            if sso.oidc:
                return redirect_to_external_site(
                    request, OidcClient(sso.oidc).start_authorization(request, "", user.pk)["Location"]
                )
            form.add_error(None, "This request didn't come through the proxy. Open Warren at the proxy's URL.")
        except SsoError as error:
            form.add_error(None, str(error))
    return render(request, "accounts/sso/link.html", {"form": form}, status=422 if form.errors else 200)


def _link_account_and_sign_in(request: HttpRequest, profile: Profile) -> None:
    user = User.objects.get(username=request.user.get_username())
    identities.link_account(get_request_actor(request), user, profile)
    start_session(request, identities.get_or_create_authorized_member(profile))
    messages.success(request, "Your account now uses single sign-on. Your password was removed.")


def _refuse_sign_in(
    request: HttpRequest, error: SsoError, next_url: str = "", profile: Profile | None = None
) -> HttpResponse:
    audit_refused_sign_in(request, error, profile)
    messages.error(request, str(error))
    return redirect(reverse(settings.LOGIN_URL) + (f"?{urlencode({'next': next_url})}" if next_url else ""))


app_name = "sso"
urlpatterns = [
    path("sign-in", sign_in, name="sign_in"),
    path("callback", callback, name="callback"),
    path("link", link, name="link"),
]
