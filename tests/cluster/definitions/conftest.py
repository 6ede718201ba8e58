"""Fixtures and helpers for the definitions tests."""

import base64
import hashlib
import json
import secrets
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import pytest
import requests
from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import Client

from brokers.jobs.worker import Worker
from brokers.rabbitmq.definitions.sections import to_canonical_json
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import Page, read_html, signed_in

PASSWORD = "app-Passw0rd-1"


@pytest.fixture
def shop(any_broker: TestBroker) -> Broker:
    return register_test_broker(any_broker, "shop")


@pytest.fixture
def root() -> User:
    return make_user("root", Role.ADMINISTRATOR)


@pytest.fixture
def admin(root: User) -> Client:
    return signed_in(root)


@pytest.fixture
def api(root: User) -> Api:
    return make_api_client(root)


class Namespace:
    """A prefix for the vhosts, users and global parameters of one test on a shared broker."""

    def __init__(self, rabbit: TestBroker) -> None:
        self.rabbit, self.prefix = rabbit, f"defs-{secrets.token_hex(4)}"

    def own(self, value: Any) -> Any:
        """Return the items of a list, or of each list in an object, that mention the prefix."""
        if isinstance(value, dict):
            return {name: self.own(items) for name, items in value.items() if isinstance(items, list)}
        return sorted((item for item in value if self.prefix in json.dumps(item)), key=to_canonical_json)

    def clear(self) -> None:
        for row in self.own(self.rabbit.api("GET", "vhosts?columns=name,protected_from_deletion")):
            if row.get("protected_from_deletion"):
                self.rabbit.api("DELETE", f"vhosts/{row['name']}/deletion/protection")
            self.rabbit.delete_vhost(row["name"])
        for section in ("users", "global-parameters"):
            for row in self.own(self.rabbit.api("GET", section)):
                self.rabbit.api("DELETE", f"{section}/{row['name']}")


@pytest.fixture
def namespace(broker: TestBroker) -> Iterator[Namespace]:
    names = Namespace(broker)
    yield names
    names.clear()


def hash_password(password: str, algorithm: str = "sha256") -> str:
    return base64.b64encode(b"salt" + hashlib.new(algorithm, b"salt" + password.encode()).digest()).decode()


def can_sign_in(rabbit: TestBroker, user: str, password: str = PASSWORD) -> bool:
    return requests.get(f"{rabbit.management}/api/whoami", auth=(user, password), timeout=scale_timeout(30)).ok


def whole_broker_file(rabbit: TestBroker, prefix: str) -> dict[str, Any]:
    """Return a file of RabbitMQ 3.5 with every section, in the spellings that RabbitMQ accepts."""
    plain, replicated = f"{prefix}-plain", f"{prefix}-replicated"
    durable = {"durable": True, "auto_delete": False, "arguments": {}}
    binding = {"vhost": plain, "destination_type": "queue", "routing_key": "", "arguments": {}}
    operator_policy = {"pattern": ".*", "definition": {"max-length": 9000}, "priority": 1, "apply-to": "queues"}
    parameters = [
        ("operator_policy", "cap", operator_policy),
        ("vhost-limits", "limits", {"max-queues": 50}),
        ("federation-upstream", "self", {"uri": [rabbit.amqp], "ack-mode": "on-publish"}),
        ("federation-upstream-set", "some", [{"upstream": "self"}]),
    ]
    has_federation = any(row["name"] == "x-federation-upstream" for row in _exchange_types(rabbit))
    sha512 = {"password_hash": hash_password(PASSWORD, "sha512"), "hashing_algorithm": "rabbit_password_hashing_sha512"}
    return {
        "rabbit_version": "3.5.7",
        "users": [
            {"name": f"{prefix}-app", "password": PASSWORD, "tags": "management, custom"},
            {"name": f"{prefix}-old", "password_hash": hash_password(PASSWORD, "md5"), "tags": "management"},
            {"name": f"{prefix}-limited", **sha512, "tags": ["management"], "limits": {"max-connections": 2}},
            {"name": f"{prefix}-tls", **sha512, "password_hash": "", "tags": ["management"]},
        ],
        "vhosts": [
            {"name": plain, "description": "Plain", "tags": ["b", "a"]},
            {"name": replicated, "metadata": {"default_queue_type": "quorum", "protected_from_deletion": True}},
        ],
        "permissions": [{"user": f"{prefix}-app", "vhost": plain, "configure": "", "write": ".*", "read": "^orders$"}],
        "topic_permissions": [
            {"user": f"{prefix}-app", "vhost": plain, "exchange": "events", "write": "^a", "read": ".*"}
        ],
        "global_parameters": [{"name": f"{prefix}-mapping", "value": {"a": "b"}}],
        "parameters": [
            {"vhost": plain, "component": component, "name": name, "value": value}
            for component, name, value in parameters
            if has_federation or not component.startswith("federation")
        ],
        "policies": [{"vhost": plain, "name": "ttl", "pattern": "^orders", "definition": {"message-ttl": 60000}}],
        "exchanges": [
            {"vhost": plain, "name": "events", "type": "topic", **durable, "arguments": []},
            {"vhost": plain, "name": "hidden", "type": "headers", **durable, "internal": True},
            {"vhost": plain, "name": "amq.rabbitmq.log", "type": "topic", **durable},
        ],
        "queues": [
            {"vhost": plain, "name": "orders", **durable},
            {"vhost": plain, "name": "mails/ü", **durable, "arguments": {"x-max-length": 100, "note": {"a": [1.5]}}},
            {"vhost": plain, "name": "amq.gen-abc", **durable},
            {"vhost": replicated, "name": "payments", **durable},
            {"vhost": replicated, "name": "replies", **durable, "auto_delete": True},
        ],
        "bindings": [
            {**binding, "source": "events", "destination": "hidden", "destination_type": "exchange"},
            {**binding, "source": "hidden", "destination": "orders", "arguments": {"x-match": "any", "n": 1}},
            {**binding, "source": "hidden", "destination": "orders", "arguments": {"x-match": "any", "n": True}},
            {**binding, "source": "amq.topic", "destination": "mails/ü", "routing_key": "mail.#"},
        ],
    }


def _exchange_types(rabbit: TestBroker) -> list[dict[str, Any]]:
    return rabbit.api("GET", "overview")["exchange_types"]


def with_queues(*names: str, **more: Any) -> dict[str, Any]:
    return {
        "queues": [{"name": name, "durable": True, "auto_delete": False, "arguments": {}, **more} for name in names]
    }


def upload(content: Any) -> SimpleUploadedFile:
    data = content if isinstance(content, bytes) else json.dumps(content).encode()
    return SimpleUploadedFile("definitions.json", data)


def submit(client: Client, broker: Broker, **fields: Any) -> Page:
    return Page(client.post(f"/brokers/{broker.pk}/definitions", fields, follow=True))


def post(api: Api, broker: Broker, verb: str, document: Any, status: int = 200, **query: Any) -> Any:
    response = api.call("POST", f"/brokers/{broker.pk}/definitions/{verb}?{urlencode(query)}", document)
    assert response.status_code == status, read_html(response)
    return json.loads(response.content)


def run_jobs() -> None:
    worker = Worker()
    worker.start_waiting_jobs()
    assert worker.join(scale_timeout(120))


def queue_names(rabbit: TestBroker, vhost: str) -> list[str]:
    return sorted(queue["name"] for queue in rabbit.api("GET", f"queues/{vhost}?disable_stats=true"))
