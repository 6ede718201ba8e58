"""The pages where members and administrators manage a member's two-factor authentication and sessions."""

from django.conf import settings
from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from dashboard.accounts.actions import sign_in_security
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import get_request_rights
from dashboard.accounts.second_factor.summary import summarize_factors
from dashboard.accounts.sessions import list_active_sessions


@require_safe
def security_page(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    """Show the sign-in security page of the current member, or of the member with ID `pk`."""
    member = _get_member_or_404(request, pk)
    if pk == request.user.pk:
        return redirect("pages:security")
    current_key = request.session.session_key
    sessions = [(session, session.key == current_key) for session in list_active_sessions(member)]
    context = {
        "member": member,
        "is_own": pk is None,
        "summary": summarize_factors(member) if member.is_local else None,
        "sessions": sorted(sessions, key=lambda pair: not pair[1]),
        "has_other_sessions": any(not is_current for _, is_current in sessions),
        "idle_minutes": settings.WARREN_SESSION_IDLE_MINUTES,
    }
    return render(request, "accounts/second_factor/security.html", context)


@require_POST
def revoke_sessions(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    """Revoke one of a member's sessions, or all of them except the one making this request."""
    member, actor = _get_member_or_404(request, pk), get_request_actor(request)
    session = next((one for one in list_active_sessions(member) if one.id == request.POST.get("session")), None)
    if "all" in request.POST:
        current_key = request.session.session_key
        messages.success(request, sign_in_security.revoke_all_sessions(actor, member, except_key=current_key))
    elif session is None:
        messages.info(request, "The session has already ended.")
    else:
        sign_in_security.revoke_session(actor, session)
        messages.success(request, "Revoked the session.")
    return redirect("pages:security") if pk is None else redirect("pages:user_security", pk)


@require_http_methods(["GET", "POST"])
def reset_second_factor(request: HttpRequest, pk: int) -> HttpResponse:
    member = _get_member_or_404(request, pk)
    if request.method == "GET":
        return render(
            request, "accounts/second_factor/reset.html", {"member": member, "summary": summarize_factors(member)}
        )
    try:
        messages.success(request, sign_in_security.reset_second_factor(get_request_actor(request), member))
    except ActionRefusedError as error:
        messages.error(request, str(error))
    return redirect("pages:user_security", pk)


@require_safe
def session_keepalive_view(_request: HttpRequest) -> HttpResponse:
    """Respond to the ping that the browser sends while the user is active. Middleware records the activity."""
    return HttpResponse(status=204)


def _get_member_or_404(request: HttpRequest, pk: int | None) -> User:
    if pk is not None:
        require_role(get_request_rights(request), Role.ADMINISTRATOR)
    return get_object_or_404(User, pk=request.user.pk if pk is None else pk)


urlpatterns: list[URLPattern] = [
    path("account/security", security_page, name="security"),
    path("account/sessions/revoke", revoke_sessions, name="revoke_sessions"),
    path("account/activity", session_keepalive_view, name="session_activity"),
    path("settings/members/<id:pk>/security", security_page, name="user_security"),
    path("settings/members/<id:pk>/sessions/revoke", revoke_sessions, name="user_revoke_sessions"),
    path("settings/members/<id:pk>/second-factor/reset", reset_second_factor, name="user_reset_second_factor"),
]
