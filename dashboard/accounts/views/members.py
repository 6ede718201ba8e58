"""Settings › Members, where global administrators manage members, their roles and their API tokens."""

from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.core.paginator import Paginator
from django.db.models import Count, F, Prefetch
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters
from dashboard.accounts import members
from dashboard.accounts.actions import members as acting
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.forms.members import GrantForm, NewMemberForm, PermissionsForm
from dashboard.accounts.grant_labels import describe_grant, describe_role
from dashboard.accounts.guards import require_global_admin
from dashboard.accounts.models import ApiToken, Grant, Role, User
from dashboard.accounts.views.member_credentials import render_invitation_link_page, render_temporary_password_page
from dashboard.accounts.views.sso import build_sso_context

PER_PAGE = 100
# Members who never signed in sort as the least recent. Databases differ in their default order for nulls.
SORTS = {
    "name": F("username").asc(),
    "-name": F("username").desc(),
    "seen": F("last_login").asc(nulls_first=True),
    "-seen": F("last_login").desc(nulls_last=True),
}
# The number of matching vhosts that are listed by name next to a pattern.
MATCHES_SHOWN = 20

_any_method = require_http_methods(["GET", "POST"])


@require_global_admin
@require_safe
def user_list(request: HttpRequest) -> HttpResponse:
    """List the members and their roles. The `q` query parameter filters them by name."""
    search, sort = request.GET.get("q", ""), request.GET.get("sort", "name")
    sort = sort if sort in SORTS else "name"
    all_users = members.list_users_with_second_factor_status()
    rows = all_users.annotate(token_count=Count("api_tokens")).order_by(SORTS[sort], "id")
    if search:
        rows = rows.filter(username__icontains=remove_nul_characters(search))
    ordered = Grant.objects.select_related("broker", "team").order_by("broker__name", "vhost_pattern")
    page = Paginator(rows.prefetch_related(Prefetch("grants", ordered)), PER_PAGE).get_page(request.GET.get("page"))
    listed = [
        {"person": person, "grants": [describe_grant(grant) for grant in person.grants.all()]}
        for person in page.object_list
    ]
    context = {"listed": listed, "page": page, "wanted": search, "sort": sort}
    return render(request, "accounts/members/list.html", context | build_sso_context(request))


@require_global_admin
@_any_method
def add_user(request: HttpRequest) -> HttpResponse:
    """Add a member with an initial role. Their invitation link or temporary password is shown only once."""
    form = NewMemberForm(request.POST if request.method == "POST" else None)
    if request.method == "POST" and "preview" not in request.POST and form.is_valid():
        credential = acting.Credential(form.cleaned_data["credential"])
        try:
            person, secret = acting.add_member(
                get_request_actor(request), form.cleaned_data["username"], *form.scope, credential=credential
            )
        except ActionRefusedError as error:
            form.add_error("username", str(error))
        else:
            if credential == acting.Credential.SERVICE:
                messages.success(request, f"Added the service account {person.username}. Create a token to use it.")
                return redirect("pages:user", person.pk)
            if credential == acting.Credential.INVITATION:
                return render_invitation_link_page(request, person, secret)
            return render_temporary_password_page(request, person, secret, new=True)
    context = {
        "form": form,
        "matches": _find_vhosts_for_grant_form(form),
        "password_sign_in": settings.WARREN_PASSWORD_SIGN_IN,
    }
    return render(request, "accounts/members/add.html", context, status=422 if form.errors else 200)


@require_global_admin
@require_safe
def user_page(request: HttpRequest, pk: int) -> HttpResponse:
    """Show a member's roles, the vhosts that those roles currently cover, and the member's API tokens."""
    return _render_member_page(request, _get_member_or_404(pk))


@require_global_admin
@_any_method
def grant_user_role(request: HttpRequest, pk: int) -> HttpResponse:
    """Grant a role to a member. After a click on Preview, save nothing and show the vhosts that it would cover."""
    person = _get_member_or_404(pk)
    if request.method != "POST":
        return redirect("pages:user", pk)
    form = GrantForm(request.POST)
    if "preview" in request.POST or not form.is_valid():
        return _render_member_page(request, person, form=form, status=200 if form.is_valid() else 422)
    return _apply_member_change(
        request,
        person,
        lambda: (
            f"{person.username} is "
            f"{describe_grant(acting.grant_role(get_request_actor(request), person, *form.scope))}."
        ),
    )


@require_global_admin
@_any_method
def update_permissions_of_grant(request: HttpRequest, pk: int, grant_pk: int) -> HttpResponse:
    person = _get_member_or_404(pk)
    if request.method != "POST":
        return redirect("pages:user", pk)
    row = get_object_or_404(Grant.objects.select_related("broker", "team"), pk=grant_pk, user=person)
    form = PermissionsForm(request.POST)
    if not form.is_valid():
        return _render_member_page(request, person, problem=" ".join(map(str, form.errors["may"])), status=422)
    return _apply_member_change(
        request,
        person,
        lambda: (
            f"{person.username} is "
            f"{acting.set_grant_permissions(get_request_actor(request), row, form.selected_permissions)}."
        ),
    )


@require_global_admin
@_any_method
def revoke_user_grant(request: HttpRequest, pk: int, grant_pk: int) -> HttpResponse:
    person = _get_member_or_404(pk)
    if request.method != "POST":
        return redirect("pages:user", pk)
    row = get_object_or_404(Grant.objects.select_related("broker", "team"), pk=grant_pk, user=person)
    return _apply_member_change(
        request,
        person,
        lambda: f"{person.username} is no longer {acting.revoke_role(get_request_actor(request), row)}.",
    )


@require_global_admin
@_any_method
def activate_or_deactivate_user(request: HttpRequest, pk: int) -> HttpResponse:
    person = _get_member_or_404(pk)
    if request.method != "POST":
        return redirect("pages:user", pk)
    active = request.POST.get("active") == "1"

    def apply_change() -> str:
        (acting.activate_member if active else acting.deactivate_member)(get_request_actor(request), person)
        now = "was activated and needs new API tokens" if active else "was deactivated and signed out everywhere"
        return f"{person.username} {now}."

    return _apply_member_change(request, person, apply_change)


@require_global_admin
@_any_method
def remove_user(request: HttpRequest, pk: int) -> HttpResponse:
    """Remove a member after the administrator types the username to confirm."""
    person = _get_member_or_404(pk)
    problem = ""
    if request.method == "POST":
        if request.POST.get("name") != person.username:
            problem = f"Type {person.username} to confirm. Nothing was changed."
        else:
            try:
                acting.remove_member(get_request_actor(request), person)
            except ActionRefusedError as error:
                return _render_member_page(request, _get_member_or_404(pk), problem=str(error), status=409)
            messages.success(request, f"{person.username} was removed.")
            return redirect("pages:users")
    context = {
        "person": person,
        "problem": problem,
        "tokens": person.api_tokens.count(),
        "grants": person.grants.count(),
    }
    return render(request, "accounts/members/remove.html", context, status=422 if problem else 200)


@require_global_admin
@_any_method
def revoke_user_token(request: HttpRequest, pk: int, token_pk: int) -> HttpResponse:
    person = _get_member_or_404(pk)
    if request.method == "POST":
        row = get_object_or_404(ApiToken, pk=token_pk, user=person)
        acting.revoke_token(get_request_actor(request), row)
        messages.success(request, f"Revoked {person.username}'s token {row.name}.")
    return redirect("pages:user", pk)


@require_global_admin
@require_safe
def preview_vhost_pattern(request: HttpRequest) -> HttpResponse:
    """Render the vhosts that currently match the broker and vhost pattern entered in the role form."""
    return render(
        request,
        "accounts/members/matches.html",
        {"matches": _find_vhosts_for_grant_form(GrantForm({"role": "viewer", **request.GET.dict()}))},
    )


def _apply_member_change(request: HttpRequest, person: User, change: Callable[[], str]) -> HttpResponse:
    """Call `change`, and show its success or error message on the member's page."""
    try:
        detail = change()
    except ActionRefusedError as error:
        return _render_member_page(request, _get_member_or_404(person.pk), problem=str(error), status=409)
    messages.success(request, detail)
    return redirect("pages:user", person.pk)


def _render_member_page(
    request: HttpRequest, person: User, form: GrantForm | None = None, problem: str = "", status: int = 200
) -> HttpResponse:
    own_grants = Grant.objects.filter(user=person).select_related("broker", "team")
    grants = own_grants.order_by("broker__name", "vhost_pattern", "id")
    context = {
        "person": person,
        "grants": [
            {
                "row": row,
                "words": describe_role(
                    Role(row.role), row.broker, row.vhost_pattern, row.extra_permissions if row.group else (), row.team
                ),
                "switches": PermissionsForm(initial={"may": row.extra_permissions}).permission_checkboxes
                if row.role == Role.OPERATOR and not row.group
                else None,
                "matches": _find_vhosts_matching_pattern(row.broker, row.vhost_pattern)
                if row.broker and row.vhost_pattern
                else None,
            }
            for row in grants
        ],
        "tokens": ApiToken.objects.filter(user=person).select_related("broker", "team").order_by("-id"),
        "identity": getattr(person, "identity", None),
        "invitation": getattr(person, "invitation", None),
        "form": form or GrantForm(),
        "matches": _find_vhosts_for_grant_form(form) if form else None,
        "problem": problem,
        "now": clock.now(),
    }
    return render(request, "accounts/members/member.html", context, status=status)


def _find_vhosts_for_grant_form(form: GrantForm) -> dict[str, Any] | None:
    if not form.is_bound:
        return None
    form.is_valid()
    broker, pattern = form.cleaned_data.get("broker"), form.cleaned_data.get("vhost_pattern")
    return _find_vhosts_matching_pattern(broker, pattern) if broker and pattern else None


def _find_vhosts_matching_pattern(broker: Any, pattern: str) -> dict[str, Any]:
    names, total = members.find_matching_vhosts(broker, pattern)
    return {
        "broker": broker.name,
        "pattern": pattern,
        "names": names[:MATCHES_SHOWN],
        "more": max(0, len(names) - MATCHES_SHOWN),
        "count": len(names),
        "total": total,
    }


def _get_member_or_404(pk: int) -> User:
    return get_object_or_404(User.objects.select_related("identity", "invitation"), pk=pk)


urlpatterns: list[URLPattern] = [
    path("settings/members", user_list, name="users"),
    path("settings/members/add", add_user, name="user_add"),
    path("settings/members/matches", preview_vhost_pattern, name="user_matches"),
    path("settings/members/<id:pk>", user_page, name="user"),
    path("settings/members/<id:pk>/grants", grant_user_role, name="user_grant"),
    path("settings/members/<id:pk>/grants/<id:grant_pk>/messages", update_permissions_of_grant, name="user_switch"),
    path("settings/members/<id:pk>/grants/<id:grant_pk>/withdraw", revoke_user_grant, name="user_withdraw"),
    path("settings/members/<id:pk>/active", activate_or_deactivate_user, name="user_active"),
    path("settings/members/<id:pk>/remove", remove_user, name="user_remove"),
    path("settings/members/<id:pk>/tokens/<id:token_pk>/revoke", revoke_user_token, name="user_revoke"),
]
