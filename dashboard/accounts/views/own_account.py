"""Views for signing in and out, and for managing the user's own password and API tokens."""

from typing import Any

from allauth.account.internal.flows.login import perform_password_login
from allauth.account.models import Login
from django.conf import settings
from django.contrib import messages
from django.contrib.auth import logout, update_session_auth_hash
from django.contrib.auth.decorators import login_not_required
from django.contrib.auth.views import LoginView
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.utils.decorators import method_decorator
from django.utils.encoding import iri_to_uri
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from dashboard.accounts import invitations, members, sign_ins, tokens
from dashboard.accounts.audit import ActionRefusedError, act, get_request_actor
from dashboard.accounts.forms.members import InvitationForm, PasswordForm, SignInForm, TokenForm
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.middleware import allow_during_two_factor_setup, allow_temporary_password
from dashboard.accounts.models import ApiToken, User
from dashboard.accounts.rights import get_request_rights, load_rights
from dashboard.accounts.throttle import format_wait_time, get_lockout_duration


@method_decorator(login_not_required, name="dispatch")
class SignInView(LoginView):
    """The sign-in page. Django checks that the `next` URL stays on this host."""

    template_name = "accounts/sign_in.html"
    authentication_form = SignInForm
    redirect_authenticated_user = True

    def form_valid(self, form: Any) -> HttpResponse:
        """Hand over to django-allauth, which signs the user in only after all its stages, such as a second factor."""
        user = form.get_user()
        login = Login(user=user, redirect_url=self.get_success_url())
        response: HttpResponse = perform_password_login(self.request, {"username": user.username}, login)
        return response

    def get_context_data(self, **kwargs: Any) -> dict[str, Any]:
        """Add the lockout settings to the context, plus a flag that is True if nobody has ever signed in."""
        return super().get_context_data(
            **kwargs,
            limit=settings.AXES_FAILURE_LIMIT,
            wait=format_wait_time(int(get_lockout_duration().total_seconds())),
            first_start=not User.objects.filter(last_login__isnull=False).exists(),
        )


sign_in = SignInView.as_view()


@allow_during_two_factor_setup
@login_not_required
@require_http_methods(["GET", "POST"])
def sign_out(request: HttpRequest) -> HttpResponse:
    """End the session on POST. A GET changes nothing, so a link on another site can't sign the user out."""
    if request.method == "POST":
        user, proxy = request.user, settings.WARREN_SSO.proxy
        by_proxy = isinstance(user, User) and user.kind == User.Kind.PROXY
        if isinstance(user, User):
            sign_ins.record_sign_in_or_sign_out(request, user, sign_ins.SIGN_OUT)
        logout(request)
        if by_proxy and proxy and proxy.sign_out_url:
            return redirect_to_external_site(request, proxy.sign_out_url)
        return redirect(settings.LOGOUT_REDIRECT_URL)
    return redirect(settings.LOGIN_REDIRECT_URL)


def redirect_to_external_site(request: HttpRequest, url: str) -> HttpResponse:
    """Return a page that sends the browser to another site, for use as the response to a POST.

    An HTTP redirect wouldn't work, because the Content Security Policy's `form-action` directive blocks it.
    """
    response = render(request, "accounts/redirect.html", {"url": url})
    response.headers["Refresh"] = f"0; url={iri_to_uri(url)}"
    return response


@login_not_required
@sensitive_post_parameters()
@require_http_methods(["GET", "POST"])
def accept_invitation(request: HttpRequest, secret: str) -> HttpResponse:
    """Let an invited member choose a password and sign in. Only a POST uses up the link, so a link preview can't."""
    pending = invitations.find_invitation(secret)
    if pending is None:
        return render(request, "accounts/invitation.html", {"form": None}, status=410)
    user = pending.user
    form = InvitationForm(user, request.POST if request.method == "POST" else None)
    if form.is_valid():
        invitee = get_request_actor(request, rights=load_rights(user))
        try:
            with act(invitee, "user.accept_invitation", needs=None, subject=user.username):
                invitations.accept_invitation(pending, form.cleaned_data["new_password1"])
        except ActionRefusedError:
            return render(request, "accounts/invitation.html", {"form": None}, status=410)
        logout(request)
        user.backend = "django.contrib.auth.backends.ModelBackend"
        response: HttpResponse = perform_password_login(request, {"username": user.username}, Login(user=user))
        return response
    context = {"form": form, "username": user.username}
    return render(request, "accounts/invitation.html", context, status=422 if form.errors else 200)


@allow_temporary_password
@sensitive_post_parameters()
@require_http_methods(["GET", "POST"])
def change_password(request: HttpRequest) -> HttpResponse:
    """Change the current user's password and end their other sessions."""
    user = _get_signed_in_user(request)
    if not user.is_local:
        messages.info(request, "Your account uses single sign-on, so it has no Warren password.")
        return redirect(settings.LOGIN_REDIRECT_URL)
    form = PasswordForm(user, request, request.POST if request.method == "POST" else None)
    if request.method == "POST" and form.is_valid():
        forced = user.must_change_password
        with act(get_request_actor(request), "user.password", needs=None, subject=user.username) as done:
            members.set_password_chosen_by_user(user, form.cleaned_data["new_password1"])
            done.detail = "Password changed."
        update_session_auth_hash(request, user)
        messages.success(request, "Password changed. You were signed out on all other devices.")
        return redirect(settings.LOGIN_REDIRECT_URL if forced else "accounts:password")
    return render(
        request,
        "accounts/password.html",
        {"form": form, "forced": user.must_change_password, "tokens": ApiToken.objects.filter(user=user).count()},
        status=422 if form.errors else 200,
    )


@require_http_methods(["GET", "POST"])
def token_list(request: HttpRequest) -> HttpResponse:
    """List the user's API tokens, or create one on POST. A new token's secret is shown only once."""
    user, rights = _get_signed_in_user(request), get_request_rights(request)
    form = TokenForm(user, rights, request.POST if request.method == "POST" else None)
    token_text = ""
    if request.method == "POST" and form.is_valid():
        name, expires = form.cleaned_data["name"], form.get_expiry()
        limits = [form.cleaned_data[limit] for limit in ("role", "broker", "team")]
        options = {option: form.cleaned_data[option] for option in ("assistants_act", "allow_message_loss")}
        intent = tokens.build_token_audit_details(name, expires, *limits, **options)
        with act(
            get_request_actor(request), "user.api_token.create", needs=None, subject=user.username, intent=intent
        ) as done:
            token_text, row = tokens.create_token(user, name, expires, *limits, **options)
            done.detail = f"The token starts with {row.prefix}."
        form = TokenForm(user, rights)
    grants = user.grants.select_related("broker", "team").order_by("broker__name", "vhost_pattern")
    return render(
        request,
        "accounts/tokens.html",
        {
            "form": form,
            "made": token_text,
            "rows": ApiToken.objects.filter(user=user).select_related("broker", "team").order_by("-id"),
            "grants": [describe_grant(grant) for grant in grants],
            "now": clock.now(),
        },
        status=422 if form.errors else 200,
    )


@require_http_methods(["GET", "POST"])
def revoke_token(request: HttpRequest, pk: int) -> HttpResponse:
    if request.method == "POST":
        user = _get_signed_in_user(request)
        row = get_object_or_404(ApiToken, pk=pk, user=user)
        intent = {"name": row.name, "begins": row.prefix}
        with act(get_request_actor(request), "user.api_token.revoke", needs=None, subject=user.username, intent=intent):
            row.delete()
        messages.success(request, f"Revoked the token {row.name}.")
    return redirect("accounts:tokens")


def _get_signed_in_user(request: HttpRequest) -> User:
    user = request.user
    assert isinstance(user, User)  # noqa: S101 - the middleware lets nobody else through
    return user
