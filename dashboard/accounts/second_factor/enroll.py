"""Dialogs that add and remove a user's own second factors."""

import json
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from textwrap import wrap
from typing import Any

from allauth.account.internal.flows.login import get_authentication_records
from allauth.account.internal.flows.reauthentication import reauthenticate_by_password
from allauth.mfa.adapter import get_adapter
from allauth.mfa.base.internal.flows import delete_and_cleanup
from allauth.mfa.models import Authenticator
from allauth.mfa.recovery_codes.internal import flows as recovery_flows
from allauth.mfa.totp.internal.flows import activate_totp
from allauth.mfa.webauthn.internal.auth import begin_registration
from allauth.mfa.webauthn.internal.flows import add_authenticator
from django.contrib import messages
from django.db import transaction
from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from dashboard.accounts.audit import ActionRefusedError, act, get_request_actor
from dashboard.accounts.middleware import allow_during_two_factor_setup
from dashboard.accounts.models import User
from dashboard.accounts.second_factor.forms import AddAppForm, AddPasskeyForm, ConfirmPasswordForm
from dashboard.accounts.second_factor.policy import get_factors, is_second_factor_required, must_set_up_second_factor
from dashboard.accounts.second_factor.summary import describe_factor
from dashboard.accounts.sessions import end_sessions
from dashboard.core.responses import sanitize_local_path

# A dialog opens without the password for this long after it was entered. Submitting is allowed for longer.
OPEN_WITHIN_S = 5 * 60
SUBMIT_WITHIN_S = 20 * 60
_NEXT_KEY = "second_factor_next"
_LAST_FACTOR = "Your role requires a second factor. Add another one before you remove this one."


def _password_required(view: Callable[..., HttpResponse]) -> Callable[..., HttpResponse]:
    """Decorate a view so that it first asks for the user's password, unless they entered it recently.

    The view is called as `view(request, user, data)`. `data` is the POST data, or None if the view should only display
    its form.
    """

    @wraps(view)
    def wrapper(request: HttpRequest, **kwargs: Any) -> HttpResponse:
        user = _get_local_user(request)
        data = request.POST if request.method == "POST" else None
        is_recent = _has_authenticated_recently(request, OPEN_WITHIN_S if data is None else SUBMIT_WITHIN_S)
        if "password" in request.POST or not is_recent:
            form = ConfirmPasswordForm(request, request.POST if "password" in request.POST else None)
            if not form.is_valid():
                return _render_dialog(request, "confirm_password", {"form": form})
            reauthenticate_by_password(request)
            data = None
        return view(request, user, data, **kwargs)

    return sensitive_post_parameters()(require_http_methods(["GET", "POST"])(wrapper))


@allow_during_two_factor_setup
@require_safe
def choose_second_factor(request: HttpRequest) -> HttpResponse:
    """Show the second-factor options to a user whose role requires one."""
    if not must_set_up_second_factor(_get_local_user(request)):
        return redirect("pages:security")
    if following := sanitize_local_path(request.GET.get("next", "")):
        request.session[_NEXT_KEY] = following
    return _render_dialog(request, "required", {})


@allow_during_two_factor_setup
@_password_required
def add_authenticator_app(request: HttpRequest, user: User, data: QueryDict | None) -> HttpResponse:
    """Set up an authenticator app by showing a QR code and then verifying a code from the app."""
    if get_factors(user).filter(type=Authenticator.Type.TOTP).exists():
        return redirect("pages:security")
    form = AddAppForm(request, user, data)
    if form.is_valid():
        with _audit_adding_second_factor(request, user, "Authenticator app"):
            _, new_codes = activate_totp(request, form)
        return redirect("second_factor:codes" if new_codes else "pages:security")
    adapter = get_adapter()
    image = adapter.build_totp_svg(adapter.build_totp_url(user, form.secret))
    context = {"form": form, "qr_code": b64encode(image.encode()).decode(), "secret": " ".join(wrap(form.secret, 4))}
    return _render_dialog(request, "add_app", context)


@allow_during_two_factor_setup
@_password_required
def add_passkey(request: HttpRequest, user: User, data: QueryDict | None) -> HttpResponse:
    form = AddPasskeyForm(user=user, data=data)
    if form.is_valid():
        name = form.cleaned_data["name"]
        with _audit_adding_second_factor(request, user, f"Passkey “{name}”"), transaction.atomic():
            _, new_codes = add_authenticator(request, name, form.cleaned_data["credential"])
        return redirect("second_factor:codes" if new_codes else "pages:security")
    options = json.dumps(begin_registration(user, passwordless=False))
    return _render_dialog(request, "add_passkey", {"form": form, "passkey_options": options})


@_password_required
def remove_factor(request: HttpRequest, user: User, data: QueryDict | None, pk: int) -> HttpResponse:
    """Remove the authenticator app or a passkey. Removing the last factor also deletes the recovery codes."""
    factor = get_object_or_404(get_factors(user), pk=pk)
    name, is_last = describe_factor(factor), get_factors(user).count() == 1
    problem = _LAST_FACTOR if is_last and is_second_factor_required(user) else ""
    if data is None:
        return _render_dialog(request, "remove", {"name": name, "is_last": is_last, "problem": problem})
    try:
        with act(get_request_actor(request), "user.second_factor.remove", needs=None, subject=user.username) as done:
            if problem:
                raise ActionRefusedError(problem)
            delete_and_cleanup(request, factor)
            done.detail = f"{name} was removed."
    except ActionRefusedError as error:
        messages.error(request, str(error))
    else:
        messages.success(request, done.detail)
    return redirect("pages:security")


@_password_required
def regenerate_codes(request: HttpRequest, user: User, data: QueryDict | None) -> HttpResponse:
    if not get_factors(user).exists():
        return redirect("pages:security")
    if data is None:
        return _render_dialog(request, "regenerate_codes", {})
    with act(get_request_actor(request), "user.recovery_codes", needs=None, subject=user.username):
        recovery_flows.generate_recovery_codes(request)
    return redirect("second_factor:codes")


@allow_during_two_factor_setup
@_password_required
def show_recovery_codes(request: HttpRequest, _user: User, _data: QueryDict | None) -> HttpResponse:
    """Show the user's newly generated recovery codes. They can be viewed only once."""
    codes, is_first_view = recovery_flows.view_recovery_codes(request)
    if not is_first_view:
        return redirect("pages:security")
    text = "\n".join("-".join(wrap(code, 4)) for code in codes.get_unused_codes())
    return _render_dialog(request, "codes", {"codes": text, "next": request.session.pop(_NEXT_KEY, "")})


@contextmanager
def _audit_adding_second_factor(request: HttpRequest, user: User, name: str) -> Iterator[None]:
    is_first = not get_factors(user).exists()
    with act(get_request_actor(request), "user.second_factor.add", needs=None, subject=user.username) as done:
        # These sessions proved only the password. End them before the new factor unlocks them.
        if is_first:
            end_sessions(user, except_key=request.session.session_key)
        yield
        done.detail = f"{name} was added."
    if is_first:
        request.session.cycle_key()
    messages.success(request, done.detail)


def _has_authenticated_recently(request: HttpRequest, seconds: int) -> bool:
    return any(0 <= clock.now_s() - one["at"] < seconds for one in get_authentication_records(request, request.user))


def _get_local_user(request: HttpRequest) -> User:
    if not isinstance(request.user, User) or not request.user.is_local:
        raise Http404("Your identity provider manages your second factor.")
    return request.user


def _render_dialog(request: HttpRequest, name: str, context: dict[str, Any]) -> HttpResponse:
    if must_set_up_second_factor(_get_local_user(request)):
        # The sidebar would show broker names and favorites.
        context = {**context, "nav": None, "must_enroll": True}
    status = 422 if "form" in context and context["form"].errors else 200
    return render(request, f"accounts/second_factor/{name}.html", context, status=status)
