"""Fills every Warren table with rows that contain awkward text and bytes."""

import datetime as dt
from typing import Any

from django.db import models

from brokers.messages.cipher import find_cipher, seal
from brokers.messages.store.notes import Doubt
from brokers.registry.credentials import get_fernet
from dashboard.core.config.keys.registry import ENCRYPTED_FIELDS
from dashboard.install.backup import rows
from dashboard.install.backup.databases import begin_consistent_read

HARD = "näme 'with\" % \\ %s {0} $1 \t\r\n \u202e 🐇 \ud7ff \x7f; DROP TABLE registry_broker; --"


def fill(connection: Any, count: int = 3) -> None:
    """Insert `count` rows into each table. The last row leaves optional columns empty."""
    tables = rows.select_models_to_back_up(rows.get_models_from_applied_migrations(connection))
    fill_empty_tables(connection, tables, count)


def fill_empty_tables(connection: Any, tables: list[Any], count: int) -> None:
    """Insert `count` rows for each model that has none. A table that they refer to needs at least as many."""
    existing = {one._meta.label: list(one._base_manager.using(connection.alias).order_by("pk")) for one in tables}
    made = {label: found for label, found in existing.items() if found}
    waiting = [one for one in tables if one._meta.label not in made]
    while waiting:
        ready = [
            one
            for one in waiting
            if all(needed in (*made, one._meta.label) for needed in map(_get_related_label, _list_relations(one)))
        ]
        assert ready, f"these refer to each other: {waiting}"
        for model in ready:
            made[model._meta.label] = []
            for number in range(1, count + 1):
                values = {
                    one.name: _make_value(one, number, made, last=number == count)
                    for one in _list_writable_fields(model)
                }
                if model._meta.label == "sso.GroupMapping":  # has a role or a team, never both
                    values |= {"role": "" if values["team"] else "viewer"}
                if model._meta.label == "letters.ArchiveSegment" and (cipher := find_cipher(values["key"].sealed_key)):
                    values |= {"sealed": seal(cipher, [])}  # or a backup would report damage
                if model._meta.label == "letters.ArchivedMessage":
                    values |= {"doubt": Doubt.SENT}
                values |= _make_encrypted_values(model._meta.label)
                row = model(**values)
                row.save_base(raw=True, force_insert=True, using=connection.alias)
                made[model._meta.label].append(row)
        waiting = [one for one in waiting if one not in ready]


def dump_tables(connection: Any) -> dict[str, list[tuple[Any, ...]]]:
    """Return all rows of Warren's tables, ordered by primary key."""
    with begin_consistent_read(connection):
        return {
            model._meta.db_table: [
                tuple(bytes(one) if isinstance(one, memoryview) else one for one in row)
                for row in model._base_manager.using(connection.alias).order_by("pk").values_list(*_list_columns(model))
            ]
            for model in rows.select_models_to_back_up(rows.get_models_from_applied_migrations(connection))
        }


def _make_encrypted_values(label: str) -> dict[str, Any]:
    # Valid both as JSON and as a data key.
    token = get_fernet().encrypt(b"{}".ljust(32))
    fields = [field for field in ENCRYPTED_FIELDS if field.model == label]
    return {field.column: field.replace_ciphertext({"seed": ""}, token) for field in fields}


def _list_columns(model: Any) -> list[str]:
    return sorted(one.attname for one in model._meta.concrete_fields)


def _list_writable_fields(model: Any) -> list[Any]:
    return [one for one in model._meta.concrete_fields if not isinstance(one, models.AutoField)]


def _list_relations(model: Any) -> list[Any]:
    return [one for one in model._meta.concrete_fields if one.is_relation]


def _get_related_label(field: Any) -> str:
    return str(field.related_model._meta.label)


def _make_value(field: Any, number: int, made: dict[str, list[Any]], *, last: bool) -> Any:
    # Some columns must be empty together (grants), so all optional columns are empty in the same row.
    if last and (field.null or (field.blank and field.has_default())):
        return None if field.null else field.get_default()
    if field.is_relation:
        found = made[_get_related_label(field)]
        return found[number - 1] if number <= len(found) else None
    if field.choices:
        return field.choices[0][0]
    match field:
        case models.BooleanField():
            return number % 2 == 0
        case models.IntegerField():
            return number + (2**40 if isinstance(field, models.BigIntegerField) else 0)
        case models.FloatField():
            return 0.1 + number
        case models.JSONField():
            return {"näme": [number, 0.1, None, True, HARD], HARD: {}}
        case models.BinaryField():
            return bytes(range(256)) * number
        case models.DateTimeField():
            return dt.datetime(2026, 2, 28, 23, 59, 59, 999_999, tzinfo=dt.UTC) + dt.timedelta(days=number)
        case models.DateField():
            return dt.date(2026, 2, 28) + dt.timedelta(days=number)
        case models.GenericIPAddressField():
            return f"2001:db8::{number}"
        case _:
            return f"{number} {HARD}"[: field.max_length]
