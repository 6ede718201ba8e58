"""Writes expectations so that every process sees the change at once."""

from collections.abc import Iterator, Mapping, Sequence

from django.db import transaction
from django.db.models import QuerySet

from brokers.findings.current import invalidate_current_findings
from brokers.findings.expected.models import Expectation, create_version
from brokers.registry.slots import BATCH

Changes = Mapping[str, object]


@transaction.atomic
def replace_expectation(row: Expectation) -> None:
    """Save a user's decision, whatever was stored about the same fault."""
    key = ["broker", "kind", "vhost", "name", "code"]
    others = [field.name for field in Expectation._meta.concrete_fields if field.name not in {"id", *key}]  # noqa: SLF001
    row.pk = None
    row.version = create_version()
    Expectation.objects.bulk_create([row], update_conflicts=True, unique_fields=key, update_fields=others)
    invalidate_current_findings(row.broker_id)


def create_expectations(rows: Sequence[Expectation]) -> None:
    if rows:
        with transaction.atomic():
            Expectation.objects.bulk_create(rows, ignore_conflicts=True, batch_size=BATCH)
            invalidate_current_findings(rows[0].broker_id)


def update_expectations(rows: Sequence[Expectation], changes: Changes) -> None:
    for batch in _iter_unchanged(rows):
        with transaction.atomic():
            batch.update(**changes, version=create_version())
            invalidate_current_findings(rows[0].broker_id)


def delete_expectations(rows: Sequence[Expectation]) -> None:
    for batch in _iter_unchanged(rows):
        with transaction.atomic():
            batch.delete()
            invalidate_current_findings(rows[0].broker_id)


def _iter_unchanged(rows: Sequence[Expectation]) -> Iterator[QuerySet[Expectation]]:
    """Yield batches of one broker's rows, without those that a user has changed since they were read."""
    for first in range(0, len(rows), BATCH):
        batch = rows[first : first + BATCH]
        yield Expectation.objects.filter(pk__in=[row.pk for row in batch], version__in={row.version for row in batch})
