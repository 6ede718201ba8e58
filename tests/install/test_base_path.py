"""Warren under a path behind nginx, with PgBouncer, Redis Sentinel over TLS, secrets from files and JSON logs."""

import html
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import parse_qs, quote, urljoin, urlsplit

import pika
import pytest
import requests

from tests.alerts.receivers import http_receiver
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers import services
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import ADMIN, DashboardServer, _prepare_data_dir, sign_in

ROOT = Path(__file__).resolve().parents[2]
BASE_PATH = "/tools/warren"
URL_ATTRIBUTE = re.compile(r'\s(href|src|(?:form)?action|hx-(?:get|post)|data-[\w-]+)="(/[^"]*)"')
# Data attributes that hold a name or a unit, such as "/" or "/s", or a command to copy.
NOT_A_URL = re.compile(r"/(s|min)?$|\S+ \S+/manage\.py ")
LITERAL_URL = {
    "templates/**/*.html": r"""\b(href|src|action|hx[-_](get|post)|data-[\w-]*url)=["']/""",
    "static/js/**/*.js": r"""(fetch|URL|WebSocket|assign|open)\(["'`]/|(href|action) = ["'`]/""",
    "dashboard/**/*.py": r"""(redirect\(|Redirect\(|"Location"\] = |\.link\(|href=|_url=|_url": )f?["']/""",
}


def test_source_code_has_no_hard_coded_urls() -> None:
    found = [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for files, pattern in LITERAL_URL.items()
        for path in ROOT.glob(files)
        for match in re.finditer(f"(?:{pattern}).*", path.read_text())
    ]
    assert not found, "Use reverse(), {% url %}, API_ROOT or basePath."


@pytest.fixture
def server(postgres: Postgres, any_broker: TestBroker, tmp_path: Path) -> Iterator[DashboardServer]:
    with ExitStack() as stack:
        group = stack.enter_context(services.sentinel_group(services.write_certificates(tmp_path / "tls"), replicas=0))
        settings = {**group.settings, "WARREN_LOG_FORMAT": "json", "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}
        secrets = {
            "WARREN_DATABASE_URL": stack.enter_context(services.pgbouncer(postgres)),
            "WARREN_REDIS_URL": settings.pop("WARREN_REDIS_URL"),
        }
        for name, value in secrets.items():
            (tmp_path / name).write_text(f"{value}\n")
            settings[f"{name}_FILE"] = str(tmp_path / name)
        _prepare_data_dir(tmp_path / "data")
        broker_url = f"{any_broker.management_url}#shop"
        yield stack.enter_context(services.behind_nginx(tmp_path / "data", broker_url, BASE_PATH, **settings))


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_all_urls_start_with_the_base_path(vhost: str, amqp: pika.BlockingConnection, server: DashboardServer) -> None:
    amqp.channel().queue_declare("a/b", durable=True)
    token = server.token()
    api = server.api(token)
    queue_url = f"{server.url}/api/v1/brokers/1/queues/{vhost}/{quote('a/b', safe='')}"
    wait_until(lambda: api.get(queue_url).ok, 180, "the queue is polled", lambda: server.log)
    assert api.get(f"{server.url}/api/v1/openapi.json").json()["servers"] == [{"url": BASE_PATH}]
    gateway = requests.get(
        f"{server.url}/rabbitmq/shop/api/queues/{vhost}/a%2Fb", auth=(ADMIN, token), timeout=scale_timeout(60)
    )
    assert gateway.json()["name"] == "a/b"
    # Health checks and proxies that strip the path.
    direct = f"http://127.0.0.1:{server.environment['WARREN_PORT']}"
    assert api.get(f"{direct}/readyz").ok
    assert api.get(queue_url.replace(server.url, direct)).ok

    call = {"name": "queue", "arguments": {"broker": "shop", "vhost": vhost, "name": "a/b"}}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
    answer = api.post(f"{server.url}/mcp", json=message, headers={"Accept": "application/json, text/event-stream"})
    assert f"{server.url}/" in answer.text

    _check_alert_link(server, api, vhost)
    browser = sign_in(server)
    assert {cookie.path for cookie in browser.cookies} == {BASE_PATH}
    assert _crawl(server, browser) > 60

    report = server.manage("doctor", seconds=180)
    for expected in ("through a connection pooler", "through Sentinel", "is verified", "HTTP requests and WebSockets"):
        assert expected in report
    server.stop()
    records = [json.loads(line) for line in server.lines]
    assert all({"time", "level", "process", "logger", "message"} <= set(record) for record in records)
    assert "warren" in {record["process"] for record in records}
    assert not [record for record in records if record["level"] in {"ERROR", "CRITICAL"}]


def _check_alert_link(server: DashboardServer, api: requests.Session, vhost: str) -> None:
    """Notifications are written in the jobs process, outside any request."""
    with http_receiver() as receiver:
        channel = {"name": "hook", "kind": "webhook", "settings": {"url": receiver.url}}
        created = api.post(f"{server.url}/api/v1/alerts/channels", json=channel)
        assert created.headers["Location"].startswith(f"{BASE_PATH}/api/v1/"), created.text
        rule = {"name": "Empty", "measure": "ready", "vhost": vhost, "below": 1, "notify": ["hook"]}
        created = api.post(f"{server.url}/api/v1/alerts/rules", json=rule)
        assert created.ok, created.text
        wait_until(lambda: receiver.requests, 180, "the alert is delivered", lambda: server.log)
    assert receiver.requests[0].json["link"].startswith(f"{server.url}/")


def _crawl(server: DashboardServer, browser: requests.Session) -> int:
    """Open each kind of page and file once, check every URL in it, and return how many were opened."""
    pending, seen = [f"{BASE_PATH}/"], set()
    while pending:
        url = pending.pop()
        parts = urlsplit(url)
        kind = (re.sub(r"\d+", "1", parts.path), *parse_qs(parts.query).get("tab", ()))
        if kind in seen:
            continue
        seen.add(kind)
        response = browser.get(urljoin(server.url, url), timeout=scale_timeout(60))
        assert response.url.startswith(server.url), url
        # Other tests delete their queues and vhosts meanwhile, so only nginx's own 404 is an error.
        assert response.status_code < 500, url
        assert response.ok or "<center>nginx" not in response.text, url
        assert response.ok or "/static/" not in url, url
        if "text/html" in response.headers.get("Content-Type", ""):
            for attribute, value in URL_ATTRIBUTE.findall(response.text):
                if attribute.startswith("data-") and NOT_A_URL.match(value):
                    continue
                assert value.startswith(f"{BASE_PATH}/"), f"{attribute}={value} in {url}"
                if attribute in {"href", "src", "hx-get"}:
                    pending.append(html.unescape(value))
    return len(seen)
