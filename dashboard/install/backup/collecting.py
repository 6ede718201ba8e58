"""Keeps a restore from starting to collect. A restored copy of Warren would take messages that the original needs."""

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.models import UnlimitedQueue


class CollectingMerge:
    """Create this before the rows are replaced."""

    def __init__(self) -> None:
        self._before = _load_collected_queues()

    def stop_unconfirmed_queues(self) -> list[str]:
        """Keep collecting only the queues that both databases collect, and return descriptions of the others."""
        restored = _load_collected_queues()
        CollectedQueue.objects.exclude(pk__in=[restored[key].pk for key in restored if key in self._before]).delete()
        for key in restored.keys() & self._before.keys():
            # The backup knows neither the readers that were found since, nor Warren's own acks.
            before = self._before[key]
            CollectedQueue.objects.filter(pk=restored[key].pk).update(
                other_reader=before.other_reader,
                accepted_readers=before.accepted_readers,
                accepted_ms=clock.now_ms(),
                database_id=before.database_id,
            )
        rows = self._before | restored
        stopped = [rows[key] for key in self._before.keys() ^ restored.keys()]
        return sorted(f"{row.queue} ({row.broker.name}, vhost {row.vhost})" for row in stopped)


def take_over_from(source_id: str) -> None:
    """After a move, this database is the original."""
    for model in CollectedQueue, UnlimitedQueue:
        model.objects.filter(database_id=source_id).update(database_id=read_database_id())


def _load_collected_queues() -> dict[tuple[str, bool, str, str], CollectedQueue]:
    rows = get_collected_queues().select_related("broker")
    return {(row.broker.management_url, row.broker.paused, row.vhost, row.queue): row for row in rows}
