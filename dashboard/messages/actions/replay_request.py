"""Defines replay requests and checks that their vhosts, queues and exchanges exist."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, Literal

from brokers.jobs.models import Job
from brokers.messages.content.models import MAX_HEADER_PATH
from brokers.messages.followed.give_way import suspend_auto_scans
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.spec import (
    DEFAULT_BACKLOG,
    HOLD_AFTER,
    HOLD_NONE,
    REPLAY,
    ArchiveSpec,
    DeleteSpec,
    Edit,
    MessageSelection,
    ReplaySpec,
    RetryAnswer,
    Spec,
    Target,
)
from brokers.messages.sending.preparing.header_edits import REQUIRED_HEADERS
from brokers.messages.sending.undo.availability import UndoOffer, check_undo
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.rights import Rights
from dashboard.common.failures import explain_broker_error
from dashboard.messages.actions.put_back import require_undo_copies
from dashboard.messages.actions.saved_header_edits import load_header_edits
from dashboard.messages.queries.replays.header_paths import is_editable_header

Away = Literal["", "inbox", "nowhere"]
HeaderChoice = Literal["reset", "remove", "keep"]
MAX_HEADER_EDITS = 200
MOST_A_SECOND = 1_000_000
INVALID_RATE_DETAIL = "The rate must be more than 0 and at most 1,000,000 messages per second."
LONGEST_NAME = 255
LONGEST_TEXT = 10_000  # of the text filter
TOO_LONG = f"Names and routing keys are limited to {LONGEST_NAME} bytes."
# AMQP reply codes.
_NOT_FOUND = 404
_NOT_ALLOWED = 530


class InvalidReplayError(ActionRefusedError):
    """A replay request has conflicting options, or a value that is out of range."""


class UnavailableSourceOrTargetError(ActionRefusedError):
    """A replay's source or target is missing or inaccessible. `field` names the invalid request field."""

    def __init__(self, field: str, detail: str) -> None:
        super().__init__(detail)
        self.field = field


@dataclass(frozen=True, slots=True)
class ReplayRequest:
    """A request to replay a queue's messages.

    Its defaults are those of the pages, the API, the command and MCP. If no target is given, each message returns only
    to the queue in which it failed.

    - `to_broker` and `to_vhost` default to the source queue's broker and vhost.
    - `to_own_queue` names the default target.
    - `to_original_exchange` publishes each message as it first was, so every matching queue receives it again.
    - `away` removes the messages without republishing them. "inbox" archives them, and "nowhere" deletes them.
    - If `from_archive` is True, the messages are read from Warren's archive instead of from the queue.
    - If `often` is True, messages are replayed even if they have reached the limit on repeated replays.
    - `header_edits` is keyed by header path. "keep" overrides an edit that is saved for the queue.
    """

    vhost: str
    queue: str
    to_queue: str | None = None
    to_exchange: str | None = None
    to_own_queue: bool = False
    to_original_exchange: bool = False
    away: Away = ""
    key: str | None = None
    to_vhost: str | None = None
    to_broker: Broker | None = None
    first: int | None = None
    rate: float | None = None
    canary: int = 0
    stop_after: int | None = None
    select: MessageSelection = field(default_factory=MessageSelection)
    from_archive: bool = False
    often: bool = False
    pause_on_failures: bool = True
    allow_policy: bool = True
    max_backlog: int | None = DEFAULT_BACKLOG
    keep_routing_key: bool = True
    # Whether each queue's consumer retries by publishing. Starting the replay saves these answers.
    retry_answers: Mapping[str, RetryAnswer] = field(default_factory=dict)
    header_edits: Mapping[str, HeaderChoice] = field(default_factory=dict)
    # The messages that `select.from_scan` stands for.
    scanned: ScanSelectionSummary | None = None
    # Published in place of the one selected message.
    edit: Edit | None = None
    # The names of the edited parts, for the audit log.
    edited_parts: tuple[str, ...] = ()
    # Shown in place of `key`.
    masked_key: str | None = None
    # Replay this job's undo copies. This requires `from_archive`.
    undo_of: int | None = None
    keep_undo: bool = True
    # Set by `normalize`, unless the target is the archive.
    undo: UndoOffer | None = None

    @property
    def attachment(self) -> Attachment | None:
        """The selected messages' hashes and any edited message, to store with the replay job. None if there are
        neither.
        """
        if self.scanned is None and self.edit is None:
            return None
        return Attachment(self.scanned.digests if self.scanned else (), self.edit)

    @property
    def audit_action(self) -> str:
        """The action's name in the audit log."""
        if self.edit is not None:
            return "letters.edit"
        return {"": "letters.replay", "inbox": "letters.archive", "nowhere": "letters.delete"}[self.away]

    def describe_message_options(self) -> dict[str, object]:
        """Return the options that change a message, for the audit log."""
        return {
            "keep_routing_key": (not self.away and self.target.keep_routing_key) or None,
            "header_edits": [f"{action} {path}" for path, action in sorted(self.header_edits.items())] or None,
        }

    def validate(self) -> None:
        """Raise InvalidReplayError for the first invalid option. The request must be normalized."""
        detail = (
            self._find_undo_error()
            or self._find_target_error()
            or self._find_error_in_counts_or_rate()
            or self._find_header_error()
        )
        if detail:
            raise InvalidReplayError(detail)

    def _find_target_error(self) -> str:
        named = self.to_queue is not None, self.to_exchange is not None, self.to_own_queue, self.to_original_exchange
        if sum(named) + bool(self.away) > 1:
            return "Choose only one target: the source queue, another queue or an exchange."
        if self.from_archive and self.away == "inbox":
            return "These messages are already in the archive."
        if self.key is not None and self.to_exchange is None:
            return "A routing key requires a target exchange."
        if self.to_queue == "":
            return "The target queue name is empty."
        if any(not queue or "\0" in queue for queue in self.retry_answers):
            return "An answer about retries requires a queue name."
        names = (self.vhost, self.queue, self.to_queue, self.to_exchange, self.key, self.to_vhost, *self.retry_answers)
        if any(name and len(name.encode()) > LONGEST_NAME for name in names):
            return TOO_LONG
        same_place = not self.from_archive and self.to_broker is None and self.to_vhost in {None, self.vhost}
        if self.to_queue == self.queue and same_place:
            return "The target queue must be different from the queue being replayed."
        return ""

    def _find_error_in_counts_or_rate(self) -> str:
        if self.scanned is not None and not self.scanned.digests:
            return "The last peek has no such messages anymore. Peek again."
        if self.first is not None and self.first < 1:
            return "The number of messages must be at least 1."
        if self.rate is not None and not 0 < self.rate <= MOST_A_SECOND:
            return INVALID_RATE_DETAIL
        if self.max_backlog is not None and self.max_backlog < 1:
            return "The backlog limit must be at least 1."
        if self.canary < 0 or (self.stop_after is not None and self.stop_after < 1):
            return "The number to pause after must be 0 or more, and the failure limit must be at least 1."
        return ""

    def _find_undo_error(self) -> str:
        if self.undo_of is not None and (self.away or self.scanned is not None):
            return "Originals kept for undo can only be replayed, put back or erased."
        return ""

    def _find_header_error(self) -> str:
        if len(self.header_edits) > MAX_HEADER_EDITS:
            return f"A replay can edit at most {MAX_HEADER_EDITS} headers."
        for path in self.header_edits:
            if path in REQUIRED_HEADERS:
                return f"The header {path} can't be edited, because Warren uses it to track the replay."
            if not is_editable_header(path):
                return f"A header name must have 1 to {MAX_HEADER_PATH:,} characters, and no NUL character."
        return ""

    @property
    def target(self) -> Target:
        broker_id = self.to_broker.pk if self.to_broker else None
        if self.to_queue is not None:
            return Target(
                "queue",
                queue=self.to_queue,
                vhost=self.to_vhost,
                broker_id=broker_id,
                keep_routing_key=self.keep_routing_key,
            )
        if self.to_exchange is not None:
            return Target(
                "exchange",
                exchange=self.to_exchange,
                key=self.key,
                vhost=self.to_vhost,
                broker_id=broker_id,
                masked_key=self.masked_key,
            )
        if self.to_original_exchange:
            return Target("origin", vhost=self.to_vhost, broker_id=broker_id)
        return Target("own_queue", vhost=self.to_vhost, broker_id=broker_id, keep_routing_key=self.keep_routing_key)

    @property
    def target_vhost(self) -> str:
        return self.vhost if self.to_vhost is None else self.to_vhost

    @property
    def job_spec(self) -> Spec:
        """The specification of the replay job."""
        keeps_undo = self.undo is not None and self.undo.keeps_copies
        if self.away == "inbox":
            return ArchiveSpec(self.vhost, self.queue, select=self.select, first=self.first, rate=self.rate)
        if self.away:
            return DeleteSpec(
                self.vhost,
                self.queue,
                select=self.select,
                first=self.first,
                rate=self.rate,
                from_archive=self.from_archive,
                keeps_undo=keeps_undo,
            )
        return ReplaySpec(
            vhost=self.vhost,
            queue=self.queue,
            target=self.target,
            select=self.select,
            first=self.first,
            rate=self.rate,
            canary=self.canary,
            stop_after=self.stop_after,
            hold_after=HOLD_NONE if self.often else HOLD_AFTER,
            from_archive=self.from_archive,
            undo_of=self.undo_of,
            keeps_undo=keeps_undo,
            is_edited=self.edit is not None,
            pause_on_failures=self.pause_on_failures,
            allow_policy=self.allow_policy,
            max_backlog=self.max_backlog,
            retry_answers=dict(sorted(self.retry_answers.items())),
            header_edits={path: action for path, action in sorted(self.header_edits.items()) if action != "keep"},
        )

    def normalize(self, broker: Broker) -> ReplayRequest:
        """Return a copy with the queue's saved header edits and `undo`, and no redundant `to_broker` or `to_vhost`."""
        undo = self.undo
        if undo is None and self.away != "inbox":
            undo = check_undo(is_wanted=self.keep_undo)
        saved = {} if self.away else load_header_edits(broker, self.vhost, self.queue)
        to_broker = None if self.to_broker is not None and self.to_broker.pk == broker.pk else self.to_broker
        to_vhost = None if to_broker is None and self.to_vhost == self.vhost else self.to_vhost
        return replace(
            self, undo=undo, to_broker=to_broker, to_vhost=to_vhost, header_edits={**saved, **self.header_edits}
        )


# Each interface takes its defaults from here.
DEFAULTS: Final = ReplayRequest("", "")


def check_source_and_target(rights: Rights, broker: Broker, request: ReplayRequest) -> int | None:
    """Check that a replay's source and target exist, and return the number of ready messages in the source.

    Return None if the broker refuses to report that number. The check uses AMQP with the same credentials as the
    replay, so it has the same access. Raises UnavailableSourceOrTargetError.
    """
    target, vhost = request.to_broker or broker, request.target_vhost
    is_same_vhost = (target, vhost) == (broker, request.vhost)
    if request.undo_of is not None:
        ready: int | None = _count_undo_copies(broker, request, request.undo_of)
    elif request.from_archive:
        ready = get_archived_messages(broker, request.vhost, request.queue).count()
        if not ready:
            raise UnavailableSourceOrTargetError("queue", f"The archive has no messages from {request.queue}.")
    else:
        with _connect_to_vhost(rights, broker, request.vhost, "vhost") as source:
            ready = _count_ready_messages(rights, source, broker, request.vhost, request.queue, "queue")
            if is_same_vhost:
                _check_target_exists(rights, source, target, request)
                return ready
    if request.to_queue is not None or request.to_exchange is not None or not is_same_vhost:
        with _connect_to_vhost(
            rights, target, vhost, "to_broker" if request.to_vhost is None else "to_vhost"
        ) as connection:
            _check_target_exists(rights, connection, target, request)
    return ready


def _count_undo_copies(broker: Broker, request: ReplayRequest, job_id: int) -> int:
    job = Job.objects.filter(pk=job_id, kind=REPLAY, broker=broker).first()
    if job is None or (job.params["vhost"], job.params["queue"]) != (request.vhost, request.queue):
        raise ActionRefusedError(f"{request.queue} has no job {job_id}.")
    return require_undo_copies(job)[1]


def _check_target_exists(rights: Rights, connection: Connection, target: Broker, request: ReplayRequest) -> None:
    vhost = request.target_vhost
    if request.to_queue is not None:
        _count_ready_messages(rights, connection, target, vhost, request.to_queue, "to_queue")
    elif request.to_exchange:
        with _convert_lookup_errors(rights, target, "to_exchange", f"exchange {request.to_exchange} in vhost {vhost}"):
            connection.get_request_channel().check_exchange_exists(request.to_exchange.encode())


def _connect_to_vhost(rights: Rights, broker: Broker, vhost: str, field: str) -> Connection:
    try:
        return connect(get_amqp_address(broker, vhost), "Warren: check replay target")
    except BrokerError as error:
        if error.status == _NOT_ALLOWED and "not found" in error.detail:
            raise UnavailableSourceOrTargetError(field, f"{broker.name} has no vhost {vhost}.") from error
        raise UnavailableSourceOrTargetError(field, explain_broker_error(rights, broker, error)) from error


def _count_ready_messages(
    rights: Rights, connection: Connection, broker: Broker, vhost: str, queue: str, field: str
) -> int | None:
    suspend_auto_scans(broker.pk, vhost, queue)
    with _convert_lookup_errors(rights, broker, field, f"queue {queue} in vhost {vhost}"):
        ready, _ = connection.get_request_channel().fetch_queue_counts(queue.encode())
        return ready
    return None


@contextmanager
def _convert_lookup_errors(rights: Rights, broker: Broker, field: str, what: str) -> Iterator[None]:
    """Re-raise errors from looking up a queue or exchange as UnavailableSourceOrTargetError.

    Permission errors are suppressed, because the lookup can require a permission that the replay itself doesn't need.
    """
    try:
        yield
    except ForbiddenError:
        # RabbitMQ 4.2.6 and 4.3.0 require the configure permission for this lookup. The replay itself will report a
        # missing object.
        return
    except BrokerError as error:
        detail = (
            f"{broker.name} has no {what}."
            if error.status == _NOT_FOUND
            else explain_broker_error(rights, broker, error)
        )
        raise UnavailableSourceOrTargetError(field, detail) from error
