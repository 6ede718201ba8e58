"""The health of `warren backup` and of the nightly definitions backups."""

from collections.abc import Iterator
from dataclasses import dataclass

from django.db.models import Max, Sum

from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.detection.analysis.failure_text import format_names
from brokers.findings.finding import Finding
from brokers.findings.system import SystemKind
from brokers.jobs.periodic.backup_results import WARREN_DATA
from brokers.jobs.periodic.models import BackupResult
from brokers.messages.models import Reason
from brokers.messages.store.segments import get_segments
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsCopy
from dashboard.core.config.data_folder import COMMAND

# A nightly backup is retried every half hour, so it fails only if a retry fails too.
_RETRIED_MS = 20 * MINUTE_MS
# After a mistyped path, a user has this long to run the command again.
_RERUN_MS = 5 * MINUTE_MS
RECENT_DAYS = 7


@dataclass(frozen=True, slots=True)
class BackupHealth:
    """`broker` is empty for `warren backup`. Unless the backup is failing, `error` is why it was skipped or retried."""

    broker: str
    succeeded_ms: int | None
    is_failing: bool
    result: BackupResult
    # The number of archived messages, if there is no recent backup.
    messages_at_risk: int = 0

    @property
    def name(self) -> str:
        return f"Definitions of {self.broker}" if self.broker else "Warren’s data"

    @property
    def error(self) -> str:
        return self.result.error


def list_backup_health(now_ms: int) -> list[BackupHealth]:
    """Return `warren backup` first, then each broker that isn't paused."""
    results = BackupResult.objects.in_bulk()
    own = results.get(WARREN_DATA, BackupResult())
    is_failing = own.failing_since_ms is not None and now_ms - own.failing_since_ms >= _RERUN_MS
    backups = [BackupHealth("", own.succeeded_ms, is_failing, own, _count_messages_at_risk(own, now_ms))]
    saved_ms = dict(DefinitionsCopy.objects.order_by().values_list("broker_id").annotate(Max("checked_ms")))
    for broker_id, name in Broker.objects.filter(paused=False).values_list("pk", "name"):
        result = results.get(broker_id, BackupResult())
        is_failing = result.attempted_ms - (result.failing_since_ms or result.attempted_ms) >= _RETRIED_MS
        backups.append(BackupHealth(name, saved_ms.get(broker_id), is_failing, result))
    return backups


def _count_messages_at_risk(result: BackupResult, now_ms: int) -> int:
    """These messages are not a fault, because Warren can't see a backup that another tool creates."""
    if result.succeeded_ms and now_ms - result.succeeded_ms < RECENT_DAYS * DAY_MS:
        return 0
    return int(get_segments(Reason.ARCHIVED).aggregate(total=Sum("count", default=0))["total"])


def iter_backup_faults(now_ms: int) -> Iterator[Finding]:
    own, *nightly = list_backup_health(now_ms)
    if own.is_failing:
        last = formats.format_duration(max(0, (own.result.failing_since_ms or 0) - (own.succeeded_ms or 0)) // 1000)
        yield Finding(
            kind=SystemKind.BACKUP,
            code="data",
            label=own.name,
            title="Backup of Warren’s data failed",
            detail=f"The last successful one was {last} earlier."
            if own.succeeded_ms
            else "No earlier backup is recorded.",
            advice=f"Fix the error, then run “{COMMAND} backup” again.",
            error=own.error,
            since_ms=own.result.failing_since_ms,
            severity=Severity.WARNING,
        )
    if failing := [backup for backup in nightly if backup.is_failing]:
        yield Finding(
            kind=SystemKind.BACKUP,
            code="definitions",
            label="Definitions",
            title="Nightly definitions backup failed",
            detail=f"The backup and its retry failed on {format_names([backup.broker for backup in failing])}.",
            advice="Check the broker and its management user. Warren retries every 30 minutes.",
            error=failing[0].error,
            since_ms=failing[0].result.failing_since_ms,
            severity=Severity.WARNING,
        )
