"""Lists Warren's routes, and sends requests to them as different members. Every request is rolled back."""

import inspect
import json
import logging
import re
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from http.cookies import SimpleCookie
from string import Template
from typing import Any, NamedTuple
from urllib.parse import urlencode

import pytest
import yaml
from asgiref.sync import sync_to_async
from django.contrib.messages import get_messages
from django.db import connection, connections, transaction
from django.test import Client, TestCase
from django.urls import URLPattern, URLResolver, get_resolver
from pytest_django import DjangoDbBlocker

from brokers.teams.models import QueueProfile, Team
from dashboard.accounts.models import Grant, Permission, Role, User
from dashboard.accounts.tokens import create_token
from dashboard.messages.actions.tap import TapSession
from tests.accounts.routes.stored_data import NODE, QUEUE, VHOST, Cluster, store_everything
from tests.integrations.mcp.test_read_tools import post as post_to_mcp
from tests.support.builders import make_user


def _walk_patterns(patterns: list[URLPattern | URLResolver], before: str = "") -> Iterator[tuple[str, Callable]]:
    for one in patterns:
        path = before + str(one.pattern)
        if isinstance(one, URLResolver):
            yield from _walk_patterns(one.url_patterns, path)
        else:
            yield re.sub(r"<[^>]+>", "*", path), one.callback


def _list_methods(view: Callable | None) -> list[str]:
    """Return the methods that a view accepts. A view that doesn't restrict them accepts POST too."""
    while view:
        variables = inspect.getclosurevars(view).nonlocals
        if "request_method_list" in variables:
            return variables["request_method_list"]
        if hasattr(variables.get("self"), "operations"):
            return [method for operation in variables["self"].operations for method in operation.methods]
        view = getattr(view, "__wrapped__", None)
    return ["GET", "POST"]


# Pairs of a method and a path, with `*` for each parameter.
ROUTES = sorted(
    {
        (method, path)
        for path, view in _walk_patterns(get_resolver().url_patterns)
        for method in _list_methods(view)
        if method != "HEAD"
    }
)
# Paths that need a different object than other paths with the same beginning.
_OTHER_OBJECTS = {
    "reviews/*/report": "$closed_review",
    "reviews/*/members": "$closed_review",
    "members/*/tokens/add": "$service",
    "operations/*/undo": "$audit",
}


class Request(NamedTuple):
    """`data` is a YAML mapping, in which `${key}` is the ID of a stored object. `*` in `path` is such an ID too."""

    method: str
    path: str
    data: str = ""


class Response(NamedTuple):
    status: int
    text: str
    # The request's URL and body.
    sent: str
    changed_tables: set[str]


@dataclass
class Member:
    user: User

    def __post_init__(self) -> None:
        client = Client()
        client.force_login(self.user)
        self.session = client.cookies["sessionid"].value
        self.token = create_token(self.user, "test", assistants_act=True)[0]


class _Template(Template):
    idpattern = r"[a-z_-]+"


@dataclass
class Site:
    administrator: Member
    values: dict[str, Any]
    client: Client = field(default_factory=partial(Client, raise_request_exception=False))

    def add_member(self, *grants: tuple[Role, str | None, set[Permission]]) -> Member:
        """A grant's scope is a vhost pattern, "" for the whole broker, or None for all brokers."""
        user = make_user()
        for role, vhosts, permissions in grants:
            scope = {} if vhosts is None else {"broker_id": self.values["brokers"], "vhost_pattern": vhosts}
            Grant.objects.create(user=user, role=role, **scope, **{one.grant_field: True for one in permissions})
        return Member(user)

    def add_team_member(self, *, owns_queue: bool) -> Member:
        """The member has every permission on a team's queue: the stored one, or else `neighbor`."""
        team, _ = Team.objects.get_or_create(name="Search")
        queue = QUEUE if owns_queue else "neighbor"
        QueueProfile.objects.get_or_create(broker_id=self.values["brokers"], vhost=VHOST, name=queue, team=team)
        member = self.add_member((Role.OPERATOR, VHOST if owns_queue else None, set(Permission)))
        member.user.grants.update(team=team)
        return member

    def send(self, member: Member, request: Request) -> Response:
        changed = set()

        def record_write(execute: Callable, sql: str, *arguments: Any) -> Any:
            changed.update(re.findall(r'^\s*(?:INSERT(?: OR \w+)? INTO|UPDATE|DELETE FROM) "?(\w+)', sql))
            return execute(sql, *arguments)

        data = yaml.load(_Template(request.data).substitute(self.values), yaml.CSafeLoader) or {}
        savepoint = transaction.savepoint()
        with connection.execute_wrapper(record_write):
            send = self._call_tool if request.method == "MCP" else self._send_http
            response = Response(*send(member, request, data), changed)
        transaction.savepoint_rollback(savepoint)
        transaction.savepoint_commit(savepoint)
        return response

    def _call_tool(self, member: Member, request: Request, data: dict[str, Any]) -> tuple[int, str, str]:
        arguments = {"broker": "shop", "vhost": VHOST, "queue": QUEUE} | data
        result = post_to_mcp(member.token, "tools/call", name=request.path, arguments=arguments).json()["result"]
        return 200, result["content"][0]["text"], json.dumps(arguments)

    def _send_http(self, member: Member, request: Request, data: dict[str, Any]) -> tuple[int, str, str]:
        url = self.build_url(request.path)
        self.client.cookies = SimpleCookie({"sessionid": member.session})
        headers, body, content_type = {}, "", "application/x-www-form-urlencoded"
        if request.path.startswith(("api/", "rabbitmq/", "metrics")):
            headers = {"Authorization": f"Bearer {member.token}"}
        if headers and request.method != "GET":
            headers |= data.pop("headers", {})
            body, content_type = json.dumps(data), "application/json"
        else:
            # Pages read some values from the query string, and others from the form.
            body = urlencode(data, doseq=True)
            url += f"?{body}"
        response = self.client.generic(request.method, url, body, content_type, headers=headers)
        text = response.getvalue().decode(errors="replace")
        flashed = " ".join(map(str, get_messages(response.wsgi_request)))
        return response.status_code, f"{text} {flashed} {response.get('Location', '')}", f"{url} {body}"

    def build_url(self, path: str) -> str:
        for end, replacement in _OTHER_OBJECTS.items():
            path = path.replace(end, end.replace("*", replacement))
        url = re.sub(r"\*", lambda star: self._get_parameter(path[: star.start() - 1]), path)
        return "/" + _Template(url).substitute(self.values)

    def _get_parameter(self, before: str) -> str:
        keys = [key for key in self.values if f"/{before}".endswith(f"/{key}")]
        assert keys, f"Store an object for the parameter after {before} in stored_data.py."
        return str(self.values[max(keys, key=len)])


@pytest.fixture(scope="module")
def site(django_db_setup: None, django_db_blocker: DjangoDbBlocker) -> Iterator[Site]:
    """The broker answers the management API's GET requests, and refuses changes and AMQP connections."""
    with Cluster(NODE) as cluster, socket.socket() as closed, pytest.MonkeyPatch.context() as patch:
        closed.bind(("127.0.0.1", 0))
        ports = closed.getsockname()[1], cluster.nodes[NODE].port
        patch.setattr("tests.support.guards.loopback_only._is_remote_address", lambda _, to: to[1] not in ports)
        # Other threads can't see the open transaction, so MCP tools and taps run in this one.
        patch.setattr("dashboard.integrations.mcp.server.sync_to_async", lambda run, **_: sync_to_async(run))
        patch.setattr(TapSession, "start", TapSession._run)
        patch.setattr(connections, "close_all", lambda: None)
        # Formatting a traceback for each refusal would take a large part of the time.
        patch.setattr(logging.getLogger("django.request"), "isEnabledFor", lambda level: level >= logging.ERROR)
        # SQLite can't change this setting inside a transaction.
        patch.setattr("brokers.messages.store.durable_commits._get_sqlite_synchronous_pragma", lambda: None)
        with django_db_blocker.unblock():
            # Unlike `transaction.atomic`, this allows the audit log's durable blocks.
            atomics = TestCase._enter_atomics()
            try:
                administrator = Member(make_user("ada", Role.ADMINISTRATOR))
                yield Site(administrator, store_everything(cluster, ports[0], administrator.user))
            finally:
                TestCase._rollback_atomics(atomics)
