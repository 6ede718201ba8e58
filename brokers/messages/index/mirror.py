"""Updates the scan of a queue's archive or copies, at a cost that depends on the changes and not on its size."""

from collections import defaultdict
from collections.abc import Collection

from django.db.models import Max

from brokers.jobs.models import Job
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.index.archived import ArchivedMessages
from brokers.messages.index.copies import Copies
from brokers.messages.index.extract import IndexEntry
from brokers.messages.index.group_totals import GROWTH_MS, update_growth
from brokers.messages.index.records import LoadedMessage
from brokers.messages.index.regrouping import has_outdated_sources
from brokers.messages.index.signals import Arrival, failures_collected
from brokers.messages.index.update import STEP_MESSAGES, Update
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import FailureGroup, Scan
from brokers.messages.store.group_keys import save_group_keys


def run_mirror_step(scan: Scan, erased: Collection[bytes] = ()) -> bool:
    """Bring a scan closer to its messages, and return whether nothing is left to do. `scan` is updated in place.

    Removed messages with a digest in `erased` lose their text. Raises ScanUnavailableError.
    """
    if scan.is_archive and scan.version and scan.unverified_change and has_outdated_sources(scan):
        Update(scan).mark_outdated()
    update = Update(scan)
    source = ArchivedMessages(scan) if scan.is_archive else Copies(scan)
    arrivals = _Arrivals(update)
    unverified = scan.unverified_change
    lacking = source.compare(update) if unverified else []
    update.departures.mark_for_erasure(erased)
    is_erased = update.departures.erase_text()
    newer: list[int] = []
    has_added_all = update.analyze_next_block()
    if has_added_all:
        newer = source.list_newer(update.editor.manifest.last_id, STEP_MESSAGES)
        messages = source.iter_messages((lacking + newer)[: STEP_MESSAGES + 1])
        has_added_all = update.add_messages(messages, arrivals.add) and len(lacking + newer) <= STEP_MESSAGES
    limit_reason = source.find_limit_reason()
    if scan.is_archive:
        arrivals.commit(limit_reason)
    elif update.has_changes or limit_reason != scan.limit_reason:
        update.commit(limit_reason=limit_reason)
    update.editor.delete_replaced_chunks()
    if unverified and (has_added_all or not lacking):
        Scan.objects.filter(pk=scan.pk, unverified_change=unverified).update(unverified_change=0)
        scan.unverified_change = 0
    return is_erased and has_added_all and len(newer) < STEP_MESSAGES


class _Arrivals:
    """Reports the messages that a step adds to an archive's scan."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._place = {"broker_id": update.scan.broker_id, "vhost": update.scan.vhost, "queue": update.scan.queue}
        self._by_group: defaultdict[int, list[Arrival]] = defaultdict(list)

    def add(self, message: LoadedMessage, entry: IndexEntry, group: int) -> None:
        self._by_group[group].append(Arrival(message.stored_ms, entry.failed_s, entry.replay_token, message.job_id))

    def commit(self, limit_reason: str) -> None:
        update = self._update
        scan = update.scan
        editor = update.editor
        if update.has_changes:
            save_group_keys(*scan.place, update.analyzer.origins)
        if not scan.revision:
            groups = FailureGroup.objects.filter(**self._place)
            editor.manifest.known_until_ms = groups.aggregate(last=Max("read_ms", default=0))["last"]
        collected = get_collected_queues().filter(**self._place).first()
        failures = self._find_new_failures(collected) if collected else {}
        update_growth(editor, failures)
        if not update.has_changes and limit_reason == scan.limit_reason:
            return
        # Growth leaves out the failures from before collecting began.
        previous_ms = max(editor.revision - GROWTH_MS, collected.confirmed_ms if collected else 0)
        with update.committing(limit_reason=limit_reason, previous_ms=previous_ms):
            if collected:
                failures_collected.send(Scan, scan=scan, failures=failures)

    def _find_new_failures(self, collected: CollectedQueue) -> dict[int, list[Arrival]]:
        """Return the arrivals that were not in the queue when collecting began."""
        since_ms = max(collected.confirmed_ms, self._update.editor.manifest.known_until_ms)
        job_ids = {arrival.job_id for arrivals in self._by_group.values() for arrival in arrivals if arrival.job_id}
        jobs = Job.objects.filter(pk__in=job_ids, kind=REPLAY).values_list("pk", "params")
        undone = {pk for pk, params in jobs if parse_replay_spec(params).is_put_back}

        def is_new(arrival: Arrival) -> bool:
            if arrival.archived_ms <= since_ms or arrival.job_id in undone:
                return False
            is_after_backlog = 0 < (collected.backlog_collected_ms or 0) < arrival.archived_ms
            return is_after_backlog or collected.confirmed_ms < (arrival.failed_s or 0) * 1000 <= arrival.archived_ms

        return {number: list(filter(is_new, arrivals)) for number, arrivals in self._by_group.items()}
