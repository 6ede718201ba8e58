"""Tests that writes guarding a message's removal from its broker use SQLite's `synchronous=FULL`."""

import pytest
from django.db import connection, transaction

from brokers.messages.store.durable_commits import durable_commits

pytestmark = pytest.mark.django_db(transaction=True)


def get_synchronous_pragma() -> int:
    with connection.cursor() as cursor:
        return cursor.execute("PRAGMA synchronous").fetchone()[0]


def test_nested_blocks_keep_sqlite_synchronous_mode_enabled():
    if connection.vendor != "sqlite":
        pytest.skip("PostgreSQL always waits for the disk")
    before = get_synchronous_pragma()
    with durable_commits():
        with durable_commits():
            assert get_synchronous_pragma() == 2
        with transaction.atomic(), durable_commits():
            assert get_synchronous_pragma() == 2
        assert get_synchronous_pragma() == 2
    assert get_synchronous_pragma() == before
