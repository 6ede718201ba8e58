"""Every changing action requires exactly what routes/actions.txt lists, on pages, the API, the gateway and MCP."""

import re
from typing import Any

import pytest
from asgiref.sync import async_to_sync
from django.urls import resolve

from dashboard.accounts.rights import Permission, Role
from dashboard.integrations.gateway import routes as gateway
from dashboard.integrations.mcp.server import get_mcp_server
from tests.accounts.routes.actions import ACTIONS
from tests.accounts.routes.site import ROUTES, Member, Response, Site, site

__all__ = ["site"]
pytestmark = [pytest.mark.gate, pytest.mark.django_db]

# Each scope's grant (see `Site.add_member`), and the widest grants that don't cover the scope.
SCOPES = {
    "any vhost": ("mine", ()),
    "the vhost": ("theirs", ("mine",)),
    "both vhosts": ("*", ("mine", "theirs")),
    "the broker": ("", ("*",)),
    "all brokers": (None, ("",)),
}
# What a refused request may write. An audit log entry also marks the detectors as due.
BOOKKEEPING = {"accounts_auditentry", "accounts_apitoken", "django_session", "problems_detectorrecord"}
# MCP tools, a tap's event stream, forms and bulk actions report a refusal in their text instead of the status.
REFUSAL = re.compile(
    r"requires the \w+ role|one row that you have permission to change|(?:limited to|of) (?:your|a) team’s queues"
)
# These need a real broker to refuse a team's member. See tests/teams/test_team_routes.py.
CHECKS_ROUTE_FIRST = re.compile(r"publish(/file)?$")
ON_PROBLEM = re.compile(r"/problems/|/incidents/|/queue/expect|alerts/\*/acknowledge")
# Erasing a message covers its vhost. Another member started the stored jobs, which have no limit to a team.
BEYOND_ONE_QUEUE = re.compile(
    r"(dead-letters|messages)/erase|/jobs/|publish/file/|replays/\*/(settle|resume|disable|doesnt)|do: resume"
)


def add_members(site: Site, requirement: str) -> tuple[Member, dict[str, Member]]:
    """Return a member who has only what is required, and members who have everything but one part of it."""
    if requirement == "own account":
        return site.administrator, {}
    role_name, scope, *names = re.split(" of |: |, ", requirement)
    role, permissions = Role(role_name), {Permission[name.upper()] for name in names}
    vhosts, narrower = SCOPES[scope]
    everything = set(Permission)
    lacking = {f"the {one.name.lower()} permission": [(role, None, everything - {one})] for one in permissions}
    if role > Role.VIEWER:
        lacking["the role"] = [(max(one for one in Role if one < role), None, everything)]
        for pattern in narrower:
            # These members can view everything, so that a check for visibility can't hide a missing one for the role.
            lacking[f"more than {pattern!r}"] = [(Role.ADMINISTRATOR, pattern, everything), (Role.VIEWER, None, set())]
    exact = site.add_member((role, vhosts, permissions))
    members = {name: site.add_member(*grants) for name, grants in lacking.items()}
    if role > Role.VIEWER:
        members["the queue's team"] = site.add_team_member(owns_queue=False)
    return exact, members


def is_refused(response: Response) -> bool:
    """Some objects are hidden from those who may not change them, so 404 counts too."""
    return response.status in {403, 404} or bool(REFUSAL.search(response.text))


def render_form_errors(_template: object, context: dict[str, Any], _request: object = None) -> str:
    return repr(getattr((context or {}).get("form"), "errors", ""))


@pytest.mark.parametrize("requirement", ACTIONS)
def test_actions_require_exactly_their_permissions(site: Site, requirement: str, monkeypatch) -> None:
    # Rendering would take a third of the time. test_every_url.py reads the pages.
    monkeypatch.setattr("django.template.backends.django.Template.render", render_form_errors)
    exact, lacking = add_members(site, requirement)
    faults = []
    for request in ACTIONS[requirement]:
        action = f"{request.method} {request.path}"
        response = site.send(exact, request)
        if is_refused(response) or response.status in {401, 405, 500}:
            faults.append(f"{action} failed with all that it requires: {response.status} {response.text[-200:]}")
        for missing, member in lacking.items():
            if missing == "the queue's team" and CHECKS_ROUTE_FIRST.search(request.path):
                continue
            response = site.send(member, request)
            if not is_refused(response):
                faults.append(f"{action} was not refused without {missing}: {response.status} {response.text[-200:]}")
            if changed := response.changed_tables - BOOKKEEPING:
                faults.append(f"{action} changed {changed} without {missing}")
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("requirement", [name for name in ACTIONS if name.startswith(("operator", "administrator"))])
def test_team_member_changes_only_messages_and_problems(site: Site, requirement: str, monkeypatch) -> None:
    monkeypatch.setattr("django.template.backends.django.Template.render", render_form_errors)
    member = site.add_team_member(owns_queue=True)
    is_on_messages = requirement.startswith("operator of the vhost:") and "close" not in requirement
    faults = []
    for request in ACTIONS[requirement]:
        is_on_problem = requirement == "operator of the vhost" and ON_PROBLEM.search(request.path)
        is_expected = (
            is_on_messages and not BEYOND_ONE_QUEUE.search(f"{request.path} {request.data}")
        ) or is_on_problem
        response = site.send(member, request)
        was_refused = is_refused(response) or "already had an owner" in response.text
        if was_refused == bool(is_expected) or response.status == 500:
            faults.append(f"{request.method} {request.path}: {response.status} {response.text[-200:]}")
        if not is_expected and (changed := response.changed_tables - BOOKKEEPING):
            faults.append(f"{request.method} {request.path} changed {changed}")
    assert not faults, "\n".join(faults)


def test_every_changing_route_and_tool_has_a_row(site: Site) -> None:
    listed = set()
    for method, path, _ in (request for requests in ACTIONS.values() for request in requests):
        if method == "MCP":
            listed.add((method, path))
        elif path.startswith("rabbitmq/"):
            listed.add(("gateway", gateway.find_route(method, path.split("/")[3:])[0].call))
        else:
            route = resolve(site.build_url(path).partition("?")[0]).route
            listed.add((method, re.sub(r"<[^>]+>", "*", route)))
    tools = async_to_sync(get_mcp_server().list_tools)()
    changing = {
        *((method, path) for method, path in ROUTES if method != "GET" and path not in {"rabbitmq/*", "api/v1/"}),
        *(("MCP", tool.name) for tool in tools if not tool.annotations.read_only_hint),
        # An earlier route with the same pattern hides a later one.
        *(("gateway", gateway.find_route(*_split_call(one.call))[0].call) for one in gateway._ROUTES if one.action),
    }
    assert changing == listed


def _split_call(call: str) -> tuple[str, list[str]]:
    method, path = call.split()
    return method, path.split("/")
