"""Single sign-on settings: the configuration, the group mappings, and a preview of the access that they grant."""

from collections import Counter
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.teams.models import Team
from dashboard.accounts.actions import sso as acting
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.forms.sso import PreviewForm, RoleMappingForm, TeamMappingForm
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.guards import require_global_admin
from dashboard.accounts.sso import mappings
from dashboard.accounts.sso.claims import SsoError
from dashboard.accounts.sso.models import PROXY_ISSUER, GroupMapping, Identity
from dashboard.accounts.sso.oidc import OidcClient, build_redirect_uri

_SUGGESTED_GROUPS = 500


def build_sso_context(request: HttpRequest) -> dict[str, Any]:
    """Return the context for the single sign-on part of the Members page.

    If the query string names a member or a list of groups, also preview the roles that signing in would grant.
    """
    sso, sizes = settings.WARREN_SSO, _count_group_members()
    form = PreviewForm(request.GET if {"member", "groups"} & request.GET.keys() else None)
    current = Identity.objects.exclude(issuer=PROXY_ISSUER).filter(user__is_active=True, revoked=False)
    failing = current.exclude(check_error="")
    return {
        "sso": sso,
        "max_age_hours": round(sso.max_age.total_seconds() / 3600),
        "recheck_minutes": round(sso.oidc.recheck_interval.total_seconds() / 60) if sso.oidc else 0,
        "redirect_uri": build_redirect_uri(request),
        "password_sign_in": settings.WARREN_PASSWORD_SIGN_IN,
        "failing": failing.count(),
        "check_error": failing.order_by("-checked_at").values_list("check_error", flat=True).first(),
        "without_refresh_token": current.filter(sealed_refresh_token=b"").count(),
        "rows": [
            {"mapping": row, "grants": mappings.describe_mapping(row), "members": sizes[row.group]}
            for row in GroupMapping.objects.select_related("broker", "team")
        ],
        "has_teams": Team.objects.exists(),
        "form": form,
        "preview": _build_group_mapping_preview(form) if form.is_valid() else None,
    }


@require_global_admin
@require_http_methods(["GET", "POST"])
def check_identity_provider(request: HttpRequest) -> HttpResponse:
    """Fetch the identity provider's OpenID Connect discovery document and report the result."""
    if request.method == "POST" and settings.WARREN_SSO.oidc:
        try:
            client = OidcClient(settings.WARREN_SSO.oidc)
        except SsoError as error:
            messages.error(request, str(error))
        else:
            scopes = ", ".join(client.scopes)
            messages.success(
                request,
                f"Connected to {client.issuer}. Warren requests these scopes: {scopes}. "
                "To test the client ID and secret, sign in through the provider.",
            )
    return redirect(reverse("pages:users", fragment="sso"))


@require_global_admin
@require_http_methods(["GET", "POST"])
def add_group_mapping(request: HttpRequest, *, to_team: bool = False) -> HttpResponse:
    form = (TeamMappingForm if to_team else RoleMappingForm)(request.POST if request.method == "POST" else None)
    if form.is_valid():
        mapping = form.build_mapping()
        acting.save_mapping(get_request_actor(request), mapping)
        messages.success(request, f"Mapped the group “{mapping.group}” to {mappings.describe_mapping(mapping)}.")
        return redirect(reverse("pages:users", fragment="sso"))
    known = sorted(name for name, _ in _count_group_members().most_common(_SUGGESTED_GROUPS))
    context = {"form": form, "to_team": to_team, "known_groups": known, "matches": None}
    return render(request, "accounts/sso/mapping_form.html", context, status=422 if form.errors else 200)


@require_global_admin
@require_http_methods(["GET", "POST"])
def delete_group_mapping(request: HttpRequest, pk: int) -> HttpResponse:
    """Show who would lose access without a group mapping, and delete the mapping on POST."""
    mapping = get_object_or_404(GroupMapping.objects.select_related("broker", "team"), pk=pk)
    if request.method == "POST":
        acting.delete_mapping(get_request_actor(request), mapping)
        messages.success(request, f"Deleted the mapping for the group “{mapping.group}”.")
        return redirect(reverse("pages:users", fragment="sso"))
    others = set(GroupMapping.objects.exclude(pk=pk).exclude(role="").values_list("group", flat=True))
    members = {
        user: groups for user, groups in Identity.objects.values_list("user", "groups") if mapping.group in groups
    }
    locked_out = [user for user, groups in members.items() if mapping.role and others.isdisjoint(groups)]
    context = {
        "mapping": mapping,
        "grants": mappings.describe_mapping(mapping),
        "members": len(members),
        "locked_out": len(locked_out),
        "includes_you": request.user.pk in members,
    }
    return render(request, "accounts/sso/mapping_delete.html", context)


def _count_group_members() -> Counter[str]:
    return Counter(name for groups in Identity.objects.values_list("groups", flat=True) for name in groups)


def _build_group_mapping_preview(form: PreviewForm) -> dict[str, Any]:
    entitlement, identity = mappings.resolve_groups(form.get_member_and_entered_groups()), form.cleaned_data["member"]
    rows: list[tuple[str, str]] = [
        (mappings.describe_mapping(row), row.group) for row in entitlement.roles + entitlement.teams
    ]
    if identity and entitlement.can_sign_in:
        rows += [(describe_grant(row), "") for row in identity.user.grants.filter(group="").select_related("broker")]
    return {"entitlement": entitlement, "rows": rows, "deactivated": identity and not identity.user.is_active}


urlpatterns: list[URLPattern] = [
    path("settings/sso/check", check_identity_provider, name="sso_check"),
    path("settings/sso/roles/add", add_group_mapping, name="sso_add_role"),
    path("settings/sso/teams/add", add_group_mapping, {"to_team": True}, name="sso_add_team"),
    path("settings/sso/mappings/<id:pk>/delete", delete_group_mapping, name="sso_delete"),
]
