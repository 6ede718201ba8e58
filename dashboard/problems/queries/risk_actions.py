"""Gives a permission risk the actions that it has under Access. See templates/access/finding.html."""

from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

from django.urls import reverse

from dashboard.accounts.rights import Permission, Rights, Role
from dashboard.problems.queries.row import ProblemRow


def apply_risk_actions(rights: Rights, row: ProblemRow) -> ProblemRow:
    """Return the row with the actions that the user may take. Other kinds of problems are returned unchanged."""
    fault = row.problem.fault
    found = row.problem.finding.links if row.problem.finding else ()
    urls = {name: reverse(f"pages:access_{name}", args=[fault.broker_id]) for name in ("accept", "edit", "close")}
    accept_url = next((url for _, url in found if url.startswith(urls["accept"])), "")
    if not accept_url:
        return row
    is_admin = rights.has_role(Role.ADMINISTRATOR, fault.broker_id)
    is_allowed = {
        urls["accept"]: False,
        urls["edit"]: is_admin,
        urls["close"]: rights.has_permission(Permission.CLOSE, fault.broker_id, fault.vhost),
    }
    links = [(label, url) for label, url in found if is_allowed.get(urlsplit(url).path, True)]
    if is_admin and parse_qs(urlsplit(accept_url).query)["code"] == ["no_access"]:
        query = {"operation": "set_permissions", "user": fault.name}
        links.insert(0, ("Set permissions…", reverse("pages:access_edit", args=[fault.broker_id], query=query)))
    row = replace(row, links=() if row.is_broker_down else tuple(links))
    # A risk that notifies is silenced like any other problem.
    return replace(row, risk_url=accept_url if is_admin else "") if row.problem.is_recommendation else row
