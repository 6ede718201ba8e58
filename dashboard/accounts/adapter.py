"""Warren's account adapter for django-allauth, which handles every local sign-in."""

from typing import Any

from allauth.account.adapter import DefaultAccountAdapter
from allauth.account.internal.stagekit import clear_login
from allauth.core import context
from django.conf import settings
from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.utils.http import url_has_allowed_host_and_scheme

from dashboard.accounts import sign_ins
from dashboard.accounts.models import User
from dashboard.accounts.request_info import get_client_ip_address
from dashboard.accounts.rights import load_rights

PASSWORD_SIGN_IN_DISABLED = "Only administrators can sign in with a password. Use single sign-on."  # noqa: S105


class AccountAdapter(DefaultAccountAdapter):  # type: ignore[misc] # allauth has no types
    """Applies Warren's sign-in rules, and writes completed sign-ins to the audit log."""

    def pre_login(self, request: HttpRequest, user: User, **_: Any) -> HttpResponse | None:
        """Return a response that refuses the sign-in, or None to let allauth continue."""
        if not user.is_active or not user.is_local:
            reason = "This account can't sign in here. Contact an administrator."
        elif not settings.WARREN_PASSWORD_SIGN_IN and not load_rights(user).is_global_admin:
            reason = PASSWORD_SIGN_IN_DISABLED
        else:
            return None
        clear_login(request)
        sign_ins.record_refused_sign_in(request, user.username, reason, user)
        messages.error(request, reason)
        return redirect(settings.LOGIN_URL)

    def post_login(self, request: HttpRequest, user: User, **kwargs: Any) -> HttpResponse:
        method = (kwargs.get("signal_kwargs") or {}).get("detail", "Used a password.")
        sign_ins.record_sign_in_or_sign_out(request, user, sign_ins.SIGN_IN, method)
        if user.should_change_password and not user.must_change_password:
            messages.warning(request, "You are still using the initial password. Change it in the account menu.")
        response: HttpResponse = super().post_login(request, user, **kwargs)
        return response

    def add_message(self, *_: Any, **__: Any) -> None:
        """Suppress allauth's flash messages, because Warren's views add their own."""

    def is_open_for_signup(self, request: HttpRequest) -> bool:  # noqa: ARG002 - allauth's signature
        """Return False: members are added by an administrator or by single sign-on."""
        return False

    def is_safe_url(self, url: str) -> bool:
        """Allow redirects to the current host only."""
        request = context.request
        return url_has_allowed_host_and_scheme(url, {request.get_host()}, require_https=request.is_secure())

    def get_client_ip(self, request: HttpRequest) -> str:
        """Return the client's IP address according to WARREN_PROXIES."""
        return get_client_ip_address(request) or "0.0.0.0"  # noqa: S104 - a rate-limit key, not a socket
