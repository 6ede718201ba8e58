"""What a letter's way out of its broker depends on is written with SQLite's `synchronous=FULL`."""

import pytest
from django.db import connection, transaction

from brokers.messages.durable_commits import durable

pytestmark = pytest.mark.django_db(transaction=True)


def synchronous() -> int:
    with connection.cursor() as cursor:
        return cursor.execute("PRAGMA synchronous").fetchone()[0]


def test_storing_a_letter_leaves_the_rest_of_a_replay_durable():
    if connection.vendor != "sqlite":
        pytest.skip("PostgreSQL always waits for the disk")
    before = synchronous()
    with durable():
        with durable():
            assert synchronous() == 2
        with transaction.atomic(), durable():
            assert synchronous() == 2
        assert synchronous() == 2
    assert synchronous() == before
