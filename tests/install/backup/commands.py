"""Runs Warren's commands and API on the current database, the way an operator does."""

import io
from itertools import count
from typing import Any

from cryptography.fernet import Fernet
from django.core.management import call_command
from django.db import connection
from django.test import Client

from dashboard.accounts.models import AuditEntry, User
from tests.releases.sample.encrypted import write_encrypted_values
from tests.support.builders import make_broker

_NUMBERS = count()


def run(*arguments: object) -> str:
    """Run a command, and return its standard output, or its standard error if there is none."""
    output, errors = io.StringIO(), io.StringIO()
    call_command(*map(str, arguments), stdout=output, stderr=errors)
    return (output.getvalue() or errors.getvalue()).strip()


def make_key() -> str:
    return Fernet.generate_key().decode()


def add_user(name: str, role: str = "administrator", *options: str) -> User:
    run("user", "add", name, "--role", role, *options)
    return User.objects.get(username=name)


def create_token(username: str) -> str:
    return run("token", "create", "--user", username)


def is_accepted(token: str) -> bool:
    status = Client().get("/api/v1/brokers", headers={"Authorization": f"Bearer {token}"}).status_code
    assert status in {200, 401}
    return status == 200


def store_secrets() -> User:
    """Store a value in every encrypted field, for a new broker and user."""
    name = f"shop-{next(_NUMBERS)}"
    user, broker = add_user(name, "viewer"), make_broker(name, password=f"password of {name}")
    entry = AuditEntry.objects.create(who=name, action="queue.delete", broker=broker, broker_name=name)
    write_encrypted_values(broker, user, entry)
    return user


def execute(*statements: str) -> None:
    with connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)


def dump_database() -> dict[str, list[Any]]:
    """Return the rows of every table, including the tables that backups omit."""
    tables = {}
    with connection.cursor() as cursor:
        for name in connection.introspection.table_names():
            cursor.execute(f'SELECT * FROM "{name}" ORDER BY 1')
            tables[name] = cursor.fetchall()
    return tables
