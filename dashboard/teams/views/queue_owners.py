"""Views for assigning owners to queues: the list of unowned queues, and the "Edit queue profile" dialog."""

from collections import defaultdict
from urllib.parse import parse_qs

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from brokers.core.units.plurals import pluralize
from brokers.registry.models import Broker
from brokers.teams.models import QueueProfile, Team
from brokers.teams.ownership import load_owners
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.ids import parse_whole_number
from dashboard.teams import actions as acting
from dashboard.teams.forms import QueueProfileForm
from dashboard.teams.queries.directory import VisibleTeams
from dashboard.teams.queries.unowned import find_indexes_of_unowned_queues, list_unowned_queues

_PAGE_SIZE = 50


@require_http_methods(["GET", "HEAD", "POST"])
def unowned_queues_page(request: HttpRequest) -> HttpResponse:
    """List the queues that have no owner. On POST, assign the selected queues to a team."""
    directory, search = VisibleTeams(get_request_rights(request)), request.GET.get("q", "").strip()
    if request.method == "POST":
        _assign_selected_queues_to_teams(request, directory)
        return redirect(request.get_full_path())
    page = Paginator(list_unowned_queues(directory, search), _PAGE_SIZE).get_page(request.GET.get("page"))
    rows = [
        (queue, bool(directory.teams) and directory.rights.has_role(Role.OPERATOR, queue.broker.pk, queue.vhost))
        for queue in page
    ]
    context = {
        "page": page,
        "rows": rows,
        "search": search,
        "teams": directory.teams,
        "may_assign": any(may for _, may in rows),
        "has_suggestions": any(queue.suggestion for queue, _ in rows),
        "may_add_team": directory.rights.is_global_admin,
        "has_queues": len(directory.rows) > 0,
    }
    return render(request, "teams/unowned.html", context)


def _assign_selected_queues_to_teams(request: HttpRequest, directory: VisibleTeams) -> None:
    """Assign each selected queue to the team that the user chose, or else to its suggested team."""
    rows, teams = directory.rows, {team.pk: team for team in directory.teams}
    names, vhosts = rows.get_text_column("name"), rows.get_text_column("vhost")
    unowned = {
        (rows.parts[rows.part[row]].broker_id, vhosts.get_text(row), names.get_text(row))
        for row in find_indexes_of_unowned_queues(rows).tolist()
    }
    selected = list(dict.fromkeys(request.POST.getlist("queue")))
    groups: dict[tuple[int, str, Team], list[str]] = defaultdict(list)
    for value in selected:
        fields = {name: values[0] for name, values in parse_qs(value).items()}
        broker_id = parse_whole_number(fields.get("broker")) or 0
        vhost = fields.get("vhost", "")
        name = fields.get("name", "")
        team = teams.get(parse_whole_number(request.POST.get("team") or fields.get("suggested")) or 0)
        if team is not None and (broker_id, vhost, name) in unowned:
            groups[broker_id, vhost, team].append(name)
    brokers = Broker.objects.in_bulk({broker_id for broker_id, _, _ in groups})
    for (broker_id, vhost, team), queues in groups.items():
        acting.assign_queues(get_request_actor(request), brokers[broker_id], vhost, queues, team)
    assigned = sum(map(len, groups.values()))
    if assigned:
        messages.success(request, f"Assigned an owner to {assigned} {pluralize('queue', assigned)}.")
    if not selected:
        messages.info(request, "Select at least one queue.")
    elif skipped := len(selected) - assigned:
        queues_text = f"{skipped} {pluralize('queue', skipped)}"
        reason = "" if request.POST.get("team") else "had no suggested owner, "
        advice = " Choose a team for a queue without a suggestion." if reason else ""
        messages.warning(
            request,
            f"Skipped {queues_text} that {reason}already had an owner or no longer existed.{advice}",
        )


@require_http_methods(["GET", "HEAD", "POST"])
def edit_queue_owner(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Edit a queue's owner, description and runbook."""
    rights, vhost, name = get_request_rights(request), request.GET.get("vhost", ""), request.GET.get("name", "")
    broker = get_broker_or_404(rights, broker_id)
    if find_queue(rights, broker_id, vhost, name, clock.now_ms()) is None:
        raise Http404("This queue doesn’t exist, or you don’t have permission to view it.")
    require_role(rights, Role.OPERATOR, broker, vhost)
    form = QueueProfileForm(
        request.POST if request.method == "POST" else None,
        VisibleTeams(rights).teams,
        QueueProfile.objects.filter(broker=broker, vhost=vhost, name=name).first(),
        load_owners().get_team_ignoring_manual_assignment(broker, vhost, name),
    )
    back = build_queue_url(broker_id, vhost, name)
    if form.is_valid():
        acting.edit_queue_profile(get_request_actor(request), broker, vhost, name, **form.cleaned_data)
        return redirect(back)
    context = {"form": form, "broker": broker, "vhost": vhost, "facts": [("Queue", name)], "back": back}
    return render(request, "teams/queue_owner.html", context, status=422 if form.errors else 200)


urlpatterns: list[URLPattern] = [
    path("settings/teams/unowned", unowned_queues_page, name="team_unowned"),
    path("brokers/<id:broker_id>/queue/owner", edit_queue_owner, name="queue_owner"),
]
