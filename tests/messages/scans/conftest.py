"""Scans of a dead-letter queue on a real broker, with jobs run in the test's own process."""

import pytest
from django.test import Client

from dashboard.accounts.models import Role
from tests.messages.pages.conftest import here, shop
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user

__all__ = ["here", "shop"]


@pytest.fixture
def admin(transactional_db: None) -> Client:
    return client_of(make_user("maya", Role.ADMINISTRATOR))
