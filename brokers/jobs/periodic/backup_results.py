"""Records the results of backups, for the self-check."""

from django.db.models.functions import Coalesce

from brokers.core import clock
from brokers.jobs.periodic.models import BackupResult

# The `broker_id` of `warren backup`.
WARREN_DATA = 0


def record_backup_success(broker_id: int, revision: int = 0) -> None:
    _update(broker_id, succeeded_ms=clock.now_ms(), revision=revision, failing_since_ms=None, error="")


def record_backup_failure(broker_id: int, error: str) -> None:
    _update(broker_id, failing_since_ms=Coalesce("failing_since_ms", clock.now_ms()), error=error)


def record_skipped_backup(broker_id: int, reason: str) -> None:
    _update(broker_id, failing_since_ms=None, error=reason)


def has_backup_succeeded(broker_id: int, revision: int) -> bool:
    """Return whether a backup succeeded with this revision of the broker's settings."""
    return BackupResult.objects.filter(broker_id=broker_id, revision=revision).exists()


def has_backup_failed(broker_id: int) -> bool:
    return BackupResult.objects.filter(broker_id=broker_id).exclude(failing_since_ms=None).exists()


def _update(broker_id: int, **values: object) -> None:
    BackupResult.objects.get_or_create(broker_id=broker_id)
    BackupResult.objects.filter(broker_id=broker_id).update(attempted_ms=clock.now_ms(), **values)
