"""Signed-in clients for chart tests."""

import pytest
from django.test import Client

from dashboard.accounts.models import Role, User
from tests.support.builders import make_user


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


@pytest.fixture
def viewer() -> Client:
    return signed_in(make_user("a", Role.VIEWER))
