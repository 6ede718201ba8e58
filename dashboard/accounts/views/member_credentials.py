"""Views in which an administrator creates a password, invitation link or API token for a member.

Each secret is shown only once, in the response to the POST.
"""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from dashboard.accounts import invitations
from dashboard.accounts.actions import members as acting
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.forms.members import ServiceTokenForm
from dashboard.accounts.guards import require_global_admin
from dashboard.accounts.models import User
from dashboard.accounts.rights import load_rights


@require_global_admin
@require_http_methods(["GET", "POST"])
def reset_password(request: HttpRequest, pk: int) -> HttpResponse:
    member = get_object_or_404(User, pk=pk)
    if request.method == "POST":
        if member.pk == request.user.pk:
            return redirect("accounts:password")
        try:
            return render_temporary_password_page(
                request, member, acting.reset_password(get_request_actor(request), member), new=False
            )
        except ActionRefusedError as error:
            messages.error(request, str(error))
    return redirect("pages:user", pk)


@require_global_admin
@require_http_methods(["GET", "POST"])
def renew_invitation(request: HttpRequest, pk: int) -> HttpResponse:
    member = get_object_or_404(User, pk=pk)
    if request.method == "POST":
        try:
            return render_invitation_link_page(
                request, member, acting.reinvite_member(get_request_actor(request), member)
            )
        except ActionRefusedError as error:
            messages.error(request, str(error))
    return redirect("pages:user", pk)


@require_global_admin
@require_http_methods(["GET", "POST"])
def create_token(request: HttpRequest, pk: int) -> HttpResponse:
    account = get_object_or_404(User, pk=pk, kind=User.Kind.SERVICE)
    form = ServiceTokenForm(account, load_rights(account), request.POST if request.method == "POST" else None)
    token = ""
    if form.is_valid():
        data = form.cleaned_data
        try:
            token, _ = acting.create_service_token(
                get_request_actor(request),
                account,
                data["name"],
                form.get_expiry(),
                data["role"],
                data["broker"],
                data["team"],
                assistants_act=data["assistants_act"],
                allow_message_loss=data["allow_message_loss"],
            )
        except ActionRefusedError as error:
            form.add_error(None, str(error))
    context = {"person": account, "form": form, "token": token}
    return render(request, "accounts/members/token.html", context, status=422 if form.errors else 200)


def render_temporary_password_page(request: HttpRequest, member: User, password: str, *, new: bool) -> HttpResponse:
    return render(request, "accounts/members/password.html", {"person": member, "password": password, "new": new})


def render_invitation_link_page(request: HttpRequest, member: User, secret: str) -> HttpResponse:
    context = {
        "person": member,
        "url": invitations.build_invitation_url(request, secret),
        "days": invitations.LIFETIME.days,
    }
    return render(request, "accounts/members/invitation.html", context)


urlpatterns: list[URLPattern] = [
    path("settings/members/<id:pk>/reset", reset_password, name="user_reset"),
    path("settings/members/<id:pk>/invitation", renew_invitation, name="user_invite"),
    path("settings/members/<id:pk>/tokens/add", create_token, name="user_token"),
]
