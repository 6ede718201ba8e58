"""Settings › Members › Teams: the list, one team, and the dialogs that edit a team."""

from collections.abc import Callable

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.alerts.models import Channel
from brokers.core.text import formats
from brokers.teams.document import TeamDocument
from brokers.teams.models import Team
from brokers.teams.pattern_warnings import list_pattern_warnings
from brokers.teams.teams_file import dump_teams
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.accounts.rights import get_request_rights
from dashboard.core.forms.base import Form
from dashboard.core.responses import build_download_response
from dashboard.teams import actions as acting
from dashboard.teams.forms import MemberForm, PatternForm, TeamForm
from dashboard.teams.queries import team_page as queries
from dashboard.teams.queries.directory import VisibleTeams
from dashboard.teams.queries.unowned import find_indexes_of_unowned_queues

_ASSIGNED_SHOWN = 100
_dialog = require_http_methods(["GET", "HEAD", "POST"])


@require_safe
def teams_page(request: HttpRequest) -> HttpResponse:
    directory = VisibleTeams(get_request_rights(request))
    context = {
        "rows": queries.list_teams(directory),
        "unowned": len(find_indexes_of_unowned_queues(directory.rows)),
        "may_change": directory.rights.is_global_admin,
    }
    return render(request, "teams/list.html", context)


@require_safe
def team_page(request: HttpRequest, team_id: int) -> HttpResponse:
    """Show a team's queues, members and channels."""
    directory = VisibleTeams(get_request_rights(request))
    team = directory.get_or_404(team_id)
    patterns = queries.build_queue_pattern_rows(directory, team)
    assigned = queries.list_assigned_queues(directory, team)
    context = {
        "team": team,
        "queues": directory.queue_counts[team.name],
        "patterns": patterns,
        "has_hidden_patterns": len(patterns) < len(team.queues),
        "assigned": assigned[:_ASSIGNED_SHOWN],
        "assigned_count": len(assigned),
        "members": team.members.order_by("username"),
        "escalate_after": formats.format_duration(team.escalate_after_ms / 1000),
        "is_reachable": queries.has_enabled_channel(team),
        "is_routed": queries.is_team_notified(team),
        "may_change": directory.rights.is_global_admin,
    }
    return render(request, "teams/team.html", context)


@_dialog
@require_global_admin
def create_team(request: HttpRequest) -> HttpResponse:
    form = TeamForm(_get_post_data(request))
    if form.is_valid():
        try:
            return redirect("pages:team", acting.add_team(get_request_actor(request), form.document).pk)
        except acting.InvalidTeamError as error:
            form.add_errors(error.errors)
    return _render_team_dialog(request, "edit", form, None, channels=Channel.objects.order_by("name"))


@_dialog
@require_global_admin
def edit_team(request: HttpRequest, team_id: int) -> HttpResponse:
    """Edit a team's name, runbook and channels."""
    team = _get_team_or_404(request, team_id)
    form = TeamForm(_get_post_data(request), team)
    if _update_team(request, team, form, lambda _: {name: getattr(form.document, name) for name in form.fields}):
        return redirect("pages:team", team_id)
    return _render_team_dialog(request, "edit", form, team, channels=Channel.objects.order_by("name"))


@_dialog
@require_global_admin
def add_pattern(request: HttpRequest, team_id: int) -> HttpResponse:
    team, form = _get_team_or_404(request, team_id), PatternForm(_get_post_data(request))

    def append_pattern(stored: TeamDocument) -> dict[str, object]:
        exists = any(one.key == form.pattern.key for one in stored.queues)
        return {"queues": stored.queues if exists else [*stored.queues, form.pattern]}

    if _update_team(request, team, form, append_pattern):
        for warning in list_pattern_warnings([form.pattern]):
            messages.warning(request, f"Added the pattern. {warning}")
        return redirect("pages:team", team_id)
    return _render_team_dialog(request, "add_pattern", form, team)


@_dialog
@require_global_admin
def add_member(request: HttpRequest, team_id: int) -> HttpResponse:
    team = _get_team_or_404(request, team_id)
    form = MemberForm(_get_post_data(request), team)
    if _update_team(
        request, team, form, lambda stored: {"members": [*(stored.members or ()), form.cleaned_data["username"]]}
    ):
        return redirect("pages:team", team_id)
    return _render_team_dialog(request, "add_member", form, team)


@require_POST
@require_global_admin
def remove_member_or_pattern(request: HttpRequest, team_id: int) -> HttpResponse:
    post = request.POST
    pattern = post.get("broker"), post.get("vhost"), post.get("name")

    def drop_member_or_pattern(stored: TeamDocument) -> TeamDocument:
        members = [name for name in stored.members or () if name != post.get("username")]
        queues = [one for one in stored.queues if (one.broker, one.vhost, one.name_key) != pattern]
        return stored.model_copy(update={"members": members, "queues": queues})

    try:
        acting.update_team(get_request_actor(request), _get_team_or_404(request, team_id), drop_member_or_pattern)
    except acting.InvalidTeamError as error:
        messages.warning(request, str(error))
    return redirect("pages:team", team_id)


@_dialog
@require_global_admin
def delete_team(request: HttpRequest, team_id: int) -> HttpResponse:
    """Confirm and delete a team."""
    directory = VisibleTeams(get_request_rights(request))
    team = directory.get_or_404(team_id)
    if request.method != "POST":
        return render(request, "teams/delete.html", {"team": team, "queues": directory.queue_counts[team.name]})
    acting.delete_team(get_request_actor(request), team)
    messages.success(request, f"Deleted the team “{team.name}”.")
    return redirect("pages:teams")


@require_safe
@require_global_admin
def export_teams(_request: HttpRequest) -> HttpResponse:
    """Download all teams as a file for `warren teams apply`."""
    return build_download_response(dump_teams(), "application/yaml; charset=utf-8", "teams.yaml")


def _get_team_or_404(request: HttpRequest, team_id: int) -> Team:
    return VisibleTeams(get_request_rights(request)).get_or_404(team_id)


def _get_post_data(request: HttpRequest) -> QueryDict | None:
    return request.POST if request.method == "POST" else None


def _update_team(
    request: HttpRequest, team: Team, form: Form, changes: Callable[[TeamDocument], dict[str, object]]
) -> bool:
    """Apply a valid form's changes to the stored team. Return False if the form has errors."""
    if form.is_valid():
        try:
            acting.update_team(
                get_request_actor(request), team, lambda stored: stored.model_copy(update=changes(stored))
            )
        except acting.InvalidTeamError as error:
            form.add_errors(error.errors)
    return form.is_valid()


def _render_team_dialog(request: HttpRequest, name: str, form: Form, team: Team | None, **more: object) -> HttpResponse:
    context = {"form": form, "team": team, **more}
    return render(request, f"teams/{name}.html", context, status=422 if form.errors else 200)


urlpatterns: list[URLPattern] = [
    path("settings/teams", teams_page, name="teams"),
    path("settings/teams/new", create_team, name="team_new"),
    path("settings/teams/export", export_teams, name="team_export"),
    path("settings/teams/<id:team_id>", team_page, name="team"),
    path("settings/teams/<id:team_id>/edit", edit_team, name="team_edit"),
    path("settings/teams/<id:team_id>/patterns/new", add_pattern, name="team_add_pattern"),
    path("settings/teams/<id:team_id>/members/new", add_member, name="team_add_member"),
    path("settings/teams/<id:team_id>/remove", remove_member_or_pattern, name="team_remove_entry"),
    path("settings/teams/<id:team_id>/delete", delete_team, name="team_delete"),
]
