"""Writes expectations so that every process sees the change at once."""

from collections.abc import Iterator, Mapping, Sequence

from django.db import transaction
from django.db.models import QuerySet

from brokers.findings.current import invalidate_current_findings
from brokers.findings.silences.models import Silence, create_version
from brokers.registry.slots import BATCH

Changes = Mapping[str, object]


@transaction.atomic
def replace_expectation(row: Silence) -> None:
    """Save a user's decision, whatever was stored about the same fault."""
    row.version = create_version()
    values = {field.attname: getattr(row, field.attname) for field in Silence._meta.concrete_fields[1:]}  # noqa: SLF001
    key = {name: values.pop(name) for name in ("broker_id", "kind", "vhost", "name", "fault")}
    row.pk = Silence.expectations.update_or_create(**key, defaults=values)[0].pk
    _invalidate(row)


def create_expectations(rows: Sequence[Silence]) -> None:
    if rows:
        with transaction.atomic():
            Silence.expectations.bulk_create(rows, ignore_conflicts=True, batch_size=BATCH)
            _invalidate(rows[0])


def update_expectations(rows: Sequence[Silence], changes: Changes) -> None:
    for batch in _iter_unchanged(rows):
        with transaction.atomic():
            batch.update(**changes, version=create_version())
            _invalidate(rows[0])


def delete_expectations(rows: Sequence[Silence]) -> None:
    for batch in _iter_unchanged(rows):
        with transaction.atomic():
            batch.delete()
            _invalidate(rows[0])


def _invalidate(row: Silence) -> None:
    invalidate_current_findings(row.broker_id or 0)


def _iter_unchanged(rows: Sequence[Silence]) -> Iterator[QuerySet[Silence]]:
    """Yield batches of one broker's rows, without those that a user has changed since they were read."""
    for first in range(0, len(rows), BATCH):
        batch = rows[first : first + BATCH]
        yield Silence.expectations.filter(pk__in=[row.pk for row in batch], version__in={row.version for row in batch})
