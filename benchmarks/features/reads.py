"""The features that change nothing. Pages are found by their links, and API routes in the OpenAPI document."""

import html
import re
from collections import Counter
from typing import Final
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

from benchmarks.features.console import BROKER, Console
from benchmarks.features.installation import DEAD, VHOST, Installation

QUEUE: Final = f"/brokers/1/queues/{VHOST}/{DEAD}"
ORDER: Final = "ord-0000123"
_LINK: Final = re.compile(r'(?:href|hx-get|data-[a-z-]*(?:src|url))="((?!//)[/?][^"#]*)')
_NOT_PAGES: Final = ("/static", "/manual", "/account/sign-out", "/api", "/rabbitmq")
# These parameters choose what a page shows, so each of their values is another page.
_VIEWS: Final = frozenset({"tab", "view", "format", "show", "part"})
_IGNORED: Final = frozenset({"order", "sort", "next", "back", "from", "to", "range", "page"})
_MOST_VARIANTS: Final = 4
# The optional parameters that a route needs here, by its last segment.
_OPTIONAL: Final = {"series": ("vhost", "name")}


def time_pages(console: Console, installation: Installation) -> None:
    paths = [
        "/",
        "/brokers/1",
        f"/brokers/1/queue?vhost={VHOST}&name={DEAD}",
        f"/brokers/1/queue?vhost={VHOST}&name={installation.queues[0]}",
        f"/brokers/1/topology?vhost={VHOST}",
        "/find?q=consumer-01",
        "/find/suggestions?q=consumer-01",
        f"/dead-letters/search?q={ORDER}",
        f"/access?operation=queue.purge&name={DEAD}",
        f"/access?user={installation.users[0]}",
        "/alerts/templates/previews",
        "/settings/teams/unowned",
    ]
    seen: set[str] = set()
    variants: Counter[str] = Counter()
    for path in paths:
        name = _name_page(path)
        route = name.partition("?")[0]
        is_enough = variants[route] >= _MOST_VARIANTS and "format=" not in name
        if name in seen or is_enough or path.startswith(_NOT_PAGES):
            continue
        seen.add(name)
        variants[route] += 1
        # A form's URL needs its fields.
        page = re.sub("<form[^>]*>", "", console.time_page(name, path))
        paths += [urljoin(path, html.unescape(link)) for link in _LINK.findall(page)]


def _name_page(path: str) -> str:
    url = urlsplit(path)
    route = re.sub(r"/\d+\b", "/N", re.sub(r"/(problems|incidents)/[^/]+", r"/\1/KEY", url.path))
    names = {f"{name}={value}" if name in _VIEWS else name for name, value in parse_qsl(url.query)} - _IGNORED
    return f"page {route}?{'&'.join(sorted(names))}".removesuffix("?")


def time_api_routes(console: Console, installation: Installation) -> None:
    """Leave out the routes for an object that the installation doesn't have, such as a super stream."""
    values = {
        "broker_id": 1,
        "vhost": VHOST,
        "name": DEAD,
        "queue": DEAD,
        "user": installation.users[0],
        "key": console.call("GET", "/failure-groups")["items"][0]["key"],
        "replay_id": console.call("GET", "/replays")["items"][0]["id"],
        "q": ORDER,
        "by": "customer.tier",
        "kind": "queue",
        "measure": "ready",
        "operation": "connect",
    }
    routes = console.call("GET", "/openapi.json")["paths"]
    gets = {route.removeprefix("/api/v1"): methods["get"] for route, methods in routes.items() if "get" in methods}
    for route, operation in gets.items():
        parameters = operation.get("parameters", [])
        names = [one["name"] for one in parameters if one["in"] == "query" and one.get("required")]
        names += _OPTIONAL.get(route.rpartition("/")[2], ())
        path = re.sub(r"{(\w+)}", lambda match: str(values.get(match[1], 1)), route)
        name = f"GET {re.sub(r'{[^}]+}', '*', route)}"
        query = {one: values[one] for one in names}
        # Before 2.0, an export was masked without being asked.
        query |= {one["name"]: "true" for one in parameters if one["name"] == "masked"}
        console.time_api(name, f"{path}?{urlencode(query)}")
        if "*" in name and console.failures.get(name, "").startswith("404"):
            del console.failures[name]
            console.skipped.append(name)
    for name, path in {
        "GET a peek's messages with a common value": f"{QUEUE}/scan/messages?q=status:open",
        "GET a peek's messages with a rare word": f"{QUEUE}/scan/messages?text={ORDER}",
        "GET a search for a common word": "/messages/search?q=gold",
        "GET archived messages with a rare word": f"/brokers/1/inbox?vhost={VHOST}&queue={DEAD}&text={ORDER}",
        "GET 500 queues": "/brokers/1/queues?page_size=500",
        "GET a vhost's history as CSV": f"/brokers/1/series?kind=queue&vhost={VHOST}&metrics=ready&format=csv",
    }.items():
        console.time_api(name, path)


def time_gateway(console: Console, installation: Installation) -> None:
    del installation
    lists = ("queues", "exchanges", "bindings", "vhosts", "users", "permissions", "nodes", "connections")
    for path in ("overview", "definitions", f"queues/{VHOST}/{DEAD}", *lists):
        console.time_gateway(path)
    console.time_gateway(
        f"queues/{VHOST}/{DEAD}/get", {"count": 100, "ackmode": "ack_requeue_true", "encoding": "auto"}
    )


def time_tools(console: Console, installation: Installation) -> None:
    for name in ("attention", "changes", "alerts", "replays"):
        console.time_tool(name)
    console.time_tool("find_by_name", text="consumer-01")
    console.time_tool("queue", broker=BROKER, vhost=VHOST, name=installation.queues[0])
    console.time_tool("dead_letters", broker=BROKER)
    console.time_tool("failed_messages", broker=BROKER, vhost=VHOST, queue=DEAD)
    console.time_tool("who_may", operation="queue.purge", name=DEAD)
    console.time_tool("route", broker=BROKER, vhost=VHOST, exchange="events", key="order.1.created")


def time_commands(console: Console, installation: Installation) -> None:
    queue = f"{BROKER} {VHOST} {DEAD}"
    for kind in ("rules", "teams", "dashboards"):
        console.time_command(f"{kind} export", output=f"{kind}.yaml")
        console.time_command(f"{kind} apply {kind}.yaml")
    console.time_command(f"definitions export {BROKER}", output="definitions.json")
    console.time_command(f"access export {BROKER}", output="access.yaml")
    for line in (
        "problems",
        f"queues {BROKER}",
        f"queue {queue}",
        f"search {ORDER}",
        f"readiness {BROKER}",
        f"restart_check {BROKER}",
        f"definitions diff {BROKER} definitions.json",
        f"definitions import {BROKER} definitions.json",
        f"access apply {BROKER} access.yaml --check",
        f"access findings --broker {BROKER}",
    ):
        console.time_command(line)
    for line in (
        f"route {BROKER} {VHOST} events order.1.created",
        f"messages peek {queue}",
        f"access may {installation.users[0]} {VHOST} connect --broker {BROKER}",
        "rules backtest rules.yaml",
    ):
        console.time_command(line)
        console.time_command(line, is_remote=False)
    for line in ("--help", "user list", "doctor", "access findings --definitions definitions.json", "backup backup"):
        console.time_command(line, is_remote=False)
