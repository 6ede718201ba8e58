"""Middleware that enforces sign-in, session lifetimes, second factors and password changes."""

from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from django.contrib import messages
from django.contrib.auth.middleware import AuthenticationMiddleware, LoginRequiredMiddleware, get_user
from django.contrib.auth.models import AnonymousUser
from django.contrib.auth.views import redirect_to_login
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.shortcuts import redirect, resolve_url
from django.urls import reverse
from django.utils.functional import SimpleLazyObject

from dashboard.accounts import sessions
from dashboard.accounts.models import User
from dashboard.accounts.second_factor.policy import must_set_up_second_factor

View = Callable[..., HttpResponseBase]


class SessionPolicyMiddleware(AuthenticationMiddleware):
    """Enforces session timeouts and two-factor authentication.

    A user who is required to set up two-factor authentication but hasn't yet is treated as anonymous, except in views
    decorated with `allow_during_two_factor_setup`.
    """

    def process_request(self, request: HttpRequest) -> None:
        """Set `request.user`. It stays lazy, so that health checks work without the database."""
        super().process_request(request)
        request.user = SimpleLazyObject(lambda: _authenticate_session(request))  # type: ignore[assignment]


class SignedInMiddleware(LoginRequiredMiddleware):
    """Django's LoginRequiredMiddleware, extended to handle three more cases.

    - If an htmx request is unauthenticated, the whole browser window is redirected to the sign-in page.
    - If a form is submitted after the session expired, signing in leads back to the page that contained the form,
      because the form's own URL may accept only POST.
    - A user with a temporary password is redirected to the change-password page, unless the view is decorated with
      `login_not_required` or `allow_temporary_password`.
    """

    def process_view(
        self, request: HttpRequest, view_func: View, view_args: Any, view_kwargs: Any
    ) -> HttpResponseBase | None:
        """Return a redirect if the user must sign in or change their password, or None to continue."""
        if getattr(view_func, "enrollment_ok", False):
            request.user = _get_user_awaiting_two_factor_setup(request) or request.user
        answer: HttpResponseBase | None = super().process_view(request, view_func, view_args, view_kwargs)
        if answer is not None or not getattr(view_func, "login_required", True):
            return answer
        user = request.user
        if isinstance(user, User) and user.must_change_password and not getattr(view_func, "temporary_ok", False):
            return _build_htmx_aware_redirect(request, reverse("accounts:password"))
        return None

    def handle_no_permission(  # type: ignore[override] # the answer to htmx is no redirect
        self, request: HttpRequest, view_func: View
    ) -> HttpResponseBase:
        """Redirect to the sign-in page, with the current page as the return URL."""
        back = request.get_full_path()
        if request.method != "GET" or _is_htmx_request(request):
            page = urlsplit(request.headers.get("HX-Current-URL") or request.headers.get("Referer") or "")
            back = (
                (f"{page.path}?{page.query}" if page.query else page.path) if page.netloc == request.get_host() else ""
            )
        to_sign_in = resolve_url(
            "second_factor:required" if _get_user_awaiting_two_factor_setup(request) else self.get_login_url(view_func)
        )
        return _build_htmx_aware_redirect(request, redirect_to_login(back, to_sign_in).url if back else to_sign_in)


def allow_temporary_password(view: View) -> View:
    view.temporary_ok = True  # type: ignore[attr-defined]
    return view


def allow_during_two_factor_setup(view: View) -> View:
    """Open a view to users who must still set up a second factor, and to those with a temporary password."""
    view.enrollment_ok = True  # type: ignore[attr-defined]
    return allow_temporary_password(view)


def _authenticate_session(request: HttpRequest) -> User | AnonymousUser:
    user = get_user(request)
    if not isinstance(user, User):
        return AnonymousUser()
    if sessions.has_expired(request.session):
        request.session.flush()
        # A proxy signs its users in again without showing the sign-in page.
        if user.kind != User.Kind.PROXY:
            messages.info(request, "Your session has expired. Sign in again.", fail_silently=True)
        return AnonymousUser()
    if _is_user_initiated_request(request):
        sessions.reset_session_idle_timeout(request)
    if must_set_up_second_factor(user):
        request.enrolling_user = user  # type: ignore[attr-defined]
        return AnonymousUser()
    return user


def _get_user_awaiting_two_factor_setup(request: HttpRequest) -> User | None:
    # Reading `is_authenticated` evaluates the lazy user, which sets the attribute.
    return None if request.user.is_authenticated else getattr(request, "enrolling_user", None)


def _is_user_initiated_request(request: HttpRequest) -> bool:
    """Return whether the user triggered the request, as opposed to a page refreshing itself."""
    headers = request.headers
    if "Warren-Refresh" in headers or "Warren-Prefetch" in headers or _is_htmx_request(request):
        return False
    return "Warren-Activity" in headers or request.method != "GET" or "text/html" in headers.get("Accept", "")


def _is_htmx_request(request: HttpRequest) -> bool:
    return request.headers.get("HX-Request") == "true"


def _build_htmx_aware_redirect(request: HttpRequest, to: str) -> HttpResponseBase:
    if _is_htmx_request(request):
        return HttpResponse(status=401, headers={"HX-Redirect": to})
    return redirect(to)
