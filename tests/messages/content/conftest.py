"""A dead-letter queue on a real broker, and a REST client."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from django.test import Client

from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from tests.messages.pages.conftest import here
from tests.shell.api.conftest import assert_matches_openapi
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker

__all__ = ["here"]

Call = Callable[..., Any]


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    created = Shop(any_broker, vhost)
    yield created
    created.close()


@pytest.fixture
def admin(db: None) -> User:
    return make_user("maya", Role.ADMINISTRATOR)


def make_api_caller(user: User) -> Call:
    """Return a function that calls the REST API, or the gateway for a path that starts with /rabbitmq."""
    token = tokens.create_token(user, "test")[0]

    def call(method: str, path: str, body: Any = None, **headers: str) -> Any:
        url = path if path.startswith("/rabbitmq") else f"/api/v1{path}"
        data = b"" if body is None else json.dumps(body).encode()
        headers["Authorization"] = f"Bearer {token}"
        response = Client().generic(method, url, data, "application/json", headers=headers, REQUEST_URI=url)
        if url != path:
            assert_matches_openapi(method, path, response)
        return response

    return call
