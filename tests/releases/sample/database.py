"""The whole sample: realistic rows for the main features, and generated rows in every other table."""

import zlib
from typing import Any

from django.apps import apps
from django.db import connection
from django.db.migrations.recorder import MigrationRecorder

from brokers.registry.models import Broker
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.models import AuditEntry, Role
from dashboard.install.backup.rows import select_models_to_back_up
from tests.brokers.metrics.series.histories import BEGIN
from tests.install.backup.filling import fill_empty_tables
from tests.releases.sample import credentials, encrypted, history
from tests.support.builders import make_broker, make_user

_BROKERS = ("production", "naïve 'quotes\" % \\ 🐇")


def write_sample() -> dict[str, Any]:
    """Fill an empty database, and return the credentials to sign in with."""
    for number, name in enumerate(_BROKERS):
        broker = make_broker(name, password=f"fake-password-{number}")
        history.write_short_history(broker, minutes=10 if number else 150)
        user = make_user(f"member-{number}", (Role.OPERATOR, broker, "tenant-*"), Role.VIEWER, password="fake-password")
        Annotation.objects.create(at_ms=BEGIN, text=f"a deploy\nof {name}", kind="deploy", broker=broker, who="ann")
        entry = AuditEntry.objects.create(
            who="ann", via="page", action="broker.add", broker=broker, intent={"näme": [1, 2.5, None]}
        )
        encrypted.write_encrypted_values(broker, user, entry)
        encrypted.write_stored_messages(broker)
    history.write_long_history()
    saved = credentials.write_credentials()
    fill_empty_tables(connection, select_models_to_back_up(apps.get_models()), len(_BROKERS))
    return saved


def read_sample() -> dict[str, Any]:
    """Return everything in the database."""
    return {
        "migrations": sorted(".".join(key) for key in MigrationRecorder(connection).applied_migrations()),
        "short_history": {name: history.read_short_history(Broker.objects.get(name=name)) for name in _BROKERS},
        "long_history": history.read_long_history(),
        "decrypted": encrypted.read_encrypted_values(),
        "tables": {model._meta.db_table: _read_table(model) for model in select_models_to_back_up(apps.get_models())},
    }


def _read_table(model: Any) -> dict[str, list[Any]]:
    """Return each column's values in primary key order, with a checksum in place of binary data."""
    rows = list(model._base_manager.order_by("pk").values())
    return {
        field.column: [_replace_bytes_with_checksum(row[field.attname]) for row in rows]
        for field in model._meta.concrete_fields
    }


def _replace_bytes_with_checksum(value: Any) -> Any:
    return f"crc32:{zlib.crc32(value):08x}" if isinstance(value, bytes | memoryview) else value
