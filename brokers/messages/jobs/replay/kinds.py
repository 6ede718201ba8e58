"""What each kind of job does differently on the shared loop. Replays and most deletions need nothing of their own."""

from collections import Counter
from itertools import islice

from brokers.messages.jobs.replay.archive_pass import ArchiveReplayAttempt
from brokers.messages.jobs.replay.database_move import move_within_database
from brokers.messages.jobs.replay.queue_pass import QueueReplayAttempt
from brokers.messages.jobs.replay.replay_pass import ReplayAttempt
from brokers.messages.jobs.sources.stored_source import StoredSource
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, PutBackInArchiveSpec, PutBackSpec, Spec
from brokers.messages.ledger.state import edit_state, load_state
from brokers.messages.reading.queue_lock import lock_queue
from brokers.messages.sending.batch import Preparer
from brokers.messages.sending.preparing.put_back import PutBackPreparer, QueueSpace
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.rabbitmq.amqp.connection import Connection


def choose_attempt(spec: Spec) -> type[ReplayAttempt]:
    match spec:
        case ArchiveSpec():
            return _ArchivingAttempt
        case PutBackSpec():
            return _PutBackAttempt
        case PutBackInArchiveSpec() | DeleteSpec(has_archive_ids=True):
            return _DatabaseAttempt
    return ArchiveReplayAttempt if spec.from_archive else QueueReplayAttempt


class _ArchivingAttempt(QueueReplayAttempt):
    """Its count includes the unselected messages that it had to archive at their delivery limit."""

    def _count_results(self, outcomes: Counter[MessageOutcome]) -> dict[str, int]:
        archived = outcomes[MessageOutcome.DELETED]
        return {"to_inbox": archived + load_state(self.running.progress).archived_at_limit} if archived else {}

    def _add_archived_at_limit(self, count: int) -> int:
        with edit_state(self.running) as state:
            state.archived_at_limit += count
        return ledger.count_messages_archived_by_job(self.running.job.pk, self.running.progress)


class _PutBackAttempt(ArchiveReplayAttempt):
    """Holds the queue's lock, so that no reader hides messages from the check for space."""

    spec: PutBackSpec

    def _move_stored_messages(self, source: StoredSource, total: int) -> bool:
        job_id = self.running.job.pk
        self._prepare_target()
        with lock_queue(self.source, self.spec.vhost, self.spec.queue, job_id=job_id) as hold:
            space = QueueSpace(hold, self.spec, is_paced=self._is_paced)
            remaining = total - ledger.count_outcomes(job_id).total()
            messages = (message.raw for batch in source.iter_batches() for message in batch)
            space.require_space(islice(messages, max(0, remaining)))
            return self._send_messages(source, total, space)

    @property
    def _is_paced(self) -> bool:
        # A dead-letter queue had the same TTL and no consumers before the messages left it.
        return super()._is_paced and not self._sources.is_dead_letter_queue

    def _build_preparer(self, exchanges: TargetExchanges, publishing: Connection) -> Preparer:
        return PutBackPreparer(self.target, self.spec, self._sources, exchanges, publishing.frame_max)

    def _count_results(self, outcomes: Counter[MessageOutcome]) -> dict[str, int]:
        return {"put_back": outcomes[MessageOutcome.SENT]}


class _DatabaseAttempt(ArchiveReplayAttempt):
    """Needs no broker."""

    def _move_stored_messages(self, source: StoredSource, total: int) -> bool:
        move_within_database(self.running, self.source, source, total)
        return True
