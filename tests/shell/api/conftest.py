"""Shared API test fixtures: a client that sends a token, and a broker with synthetic queues."""

import json
import re
import time
from dataclasses import dataclass
from typing import Any

import pytest
from django.http import HttpResponse
from django.test import Client
from jsonschema import Draft202012Validator

from brokers.metrics.series.metrics import Kind
from brokers.registry import details
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from dashboard.shell.api.openapi import build_openapi_document
from dashboard.shell.api.urls import api
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue


@dataclass
class Api:
    """A client that sends one user's token and checks that errors are problem details."""

    user: User | None
    token: str
    client: Client

    def call(self, method: str, path: str, body: Any = None, **headers: str) -> HttpResponse:
        """Send a request; `path` begins after `/api/v1`."""
        given = {"Authorization": f"Bearer {self.token}", **headers} if self.token else headers
        answer = self.client.generic(
            method,
            f"/api/v1{path}",
            data=body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode(),
            content_type="application/json",
            headers=given,
        )
        if answer.status_code >= 400:
            check_problem(answer)
        assert_matches_openapi(method, path, answer)
        return answer

    def get(self, path: str) -> Any:
        """Send a GET request, assert status 200, and return the decoded JSON."""
        answer = self.call("GET", path)
        assert answer.status_code == 200, answer.content.decode()
        return json.loads(answer.content)

    def status(self, path: str, method: str = "GET", body: Any = None) -> int:
        """Send a request and return the status code."""
        return int(self.call(method, path, body).status_code)


def assert_matches_openapi(method: str, path: str, answer: HttpResponse) -> None:
    """Assert that a response matches the OpenAPI schema of its operation, if the path has one."""
    described = build_openapi_document(api)
    sent = f"/api/v1{path.partition('?')[0]}"
    # `/alerts/rules` must not match `/alerts/{alert_id}`.
    paths = {sent: described["paths"][sent]} if sent in described["paths"] else described["paths"]
    for template, item in paths.items():
        if method.lower() in item and re.fullmatch(re.sub(r"{\w+}", "[^/]+", template), sent):
            said = item[method.lower()]["responses"][str(answer.status_code)]
            sent_as = answer.headers.get("Content-Type", "").partition(";")[0]
            if not said.get("content"):
                continue
            schema = {**said["content"][sent_as]["schema"], "components": described["components"]}
            if sent_as.endswith("json") and not answer.streaming:
                errors = Draft202012Validator(schema).iter_errors(json.loads(answer.content))
                assert [f"{error.json_path}: {error.message}" for error in errors] == []


def check_problem(answer: HttpResponse) -> dict[str, Any]:
    """Assert that a response contains problem details, and return them."""
    assert answer.headers["Content-Type"] == "application/problem+json", answer.content[:300]
    told: dict[str, Any] = json.loads(answer.content)
    assert told["status"] == answer.status_code
    assert told["title"]
    assert told["detail"].strip().endswith((".", "!", "?")), told
    assert all(detail.strip() for detail in told.get("errors", {}).values())
    assert "Traceback" not in told["detail"]
    return told


def make_api_client(user: User | None) -> Api:
    """Return an API client with a new token for the user, or an anonymous client for None."""
    # Return server errors as responses, as a real client would see them.
    client = Client(raise_request_exception=False)
    return Api(user, tokens.create_token(user, "test")[0] if user else "", client)


@pytest.fixture
def admin() -> Api:
    """An API client for a global administrator."""
    return make_api_client(make_user("root", Role.ADMINISTRATOR))


@pytest.fixture
def shop() -> Broker:
    """A broker with two vhosts and three queues, one of them a dead-letter queue."""
    broker = make_broker("shop", password="stored-secret-9f3c")
    fill(broker)
    return broker


@pytest.fixture
def limited(shop: Broker) -> Api:
    """A viewer of one vhost of the shop."""
    return make_api_client(make_user("limited", (Role.VIEWER, shop, "blue")))


def fill(broker: Broker, *, spans_s: tuple[int, ...] = (20, 10, 0)) -> None:
    """Write a snapshot for each age in `spans_s`. Counters grow by 10/s in `blue` and by 100/s in `green`."""
    now_ms = time.time_ns() // 1_000_000
    for ago in spans_s:
        at_ms = now_ms - ago * 1000
        count = 100_000 - ago * 10
        append_snapshot(
            broker,
            {
                Kind.VHOST: [
                    SnapshotObject(
                        "", "blue", {"queues": 2, "ready": 7, "unacked": 1, "consumers": 1, "published": count}
                    ),
                    SnapshotObject("", "green", {"queues": 1, "ready": 7777, "unacked": 0, "published": 10 * count}),
                ],
                Kind.NODE: [
                    SnapshotObject(
                        "",
                        "rabbit@one",
                        {"running": 1, "memory_used": 5e8},
                        details.NodeDetail(rabbitmq_version="4.0.5"),
                    )
                ],
                Kind.EXCHANGE: [
                    SnapshotObject("blue", "", {"published": count}),
                    SnapshotObject("green", "", {"published": count}),
                ],
                Kind.QUEUE: [
                    snapshot_queue("blue", "orders", ready=5, unacked=1, consumers=1, published=count),
                    snapshot_queue(
                        "blue",
                        "orders.dlq",
                        ready=2,
                        unacked=0,
                        consumers=0,
                        detail=details.QueueDetail(
                            type="quorum", durable=True, dead_letters_of=("orders",), dead_letter_sources=1
                        ),
                    ),
                    snapshot_queue("green", "bulk", ready=7777, unacked=0, consumers=0, published=10 * count),
                ],
            },
            whole={"ready": 7784, "unacked": 1, "queues": 3, "connections": 4, "published": 11 * count},
            at_ms=at_ms,
        )
