"""A request for a replay, a deletion or an archive job, and the check that its source and target exist."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Literal

import msgspec

from brokers.jobs.models import Job
from brokers.messages.content.models import MAX_HEADER_PATH
from brokers.messages.followed.give_way import suspend_auto_scans
from brokers.messages.index.selection import SelectedMessages
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.spec import (
    DEFAULT_BACKLOG,
    HOLD_NONE,
    REPLAY,
    Edit,
    MessageSelection,
    ReplaySpec,
    ScanSelectionReference,
    Spec,
    Target,
    change_options,
)
from brokers.messages.sending.preparing.header_edits import REQUIRED_HEADERS
from brokers.messages.sending.undo.availability import check_undo
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.failures import explain_broker_error
from dashboard.messages.actions.put_back import require_undo_copies
from dashboard.messages.actions.saved_header_edits import load_header_edits
from dashboard.messages.queries.replays.header_paths import is_editable_header

HeaderChoice = Literal["reset", "remove", "keep"]
MAX_HEADER_EDITS = 200
MAX_RATE = 1_000_000
LONGEST_NAME = 255
LONGEST_TEXT = 10_000  # of the text filter
TOO_LONG = f"Names and routing keys are limited to {LONGEST_NAME} bytes."
UNDO_ONLY = "Originals kept for undo can only be replayed, put back or erased."
# AMQP reply codes.
_NOT_FOUND = 404
_NOT_ALLOWED = 530
_GROUPS_KEPT = 20
# A replay without options, in the pages, the API, the command and MCP.
DEFAULTS: Final = ReplaySpec(
    "",
    "",
    target=Target("own_queue", keep_routing_key=True),
    keeps_undo=True,
    allow_policy=True,
    pause_on_failures=True,
    max_backlog=DEFAULT_BACKLOG,
)


class InvalidReplayError(ActionRefusedError):
    """A request has an invalid option, or its source or target is unavailable. `field` may name the option."""

    def __init__(self, detail: str, field: str = "") -> None:
        super().__init__(detail)
        self.field = field


@dataclass(frozen=True, slots=True)
class JobRequest:
    """A job that a user asked for, with the inputs that are not part of its parameters. See `build_request`."""

    broker: Broker
    spec: Spec
    target_broker: Broker
    # The messages that `spec.select.from_scan` stands for.
    scanned: ScanSelectionSummary | None = None
    # Published in place of the one selected message.
    edit: Edit | None = None
    # The names of the edited parts, for the audit log.
    edited_parts: tuple[str, ...] = ()

    @property
    def attachment(self) -> Attachment | None:
        if self.scanned is None and self.edit is None:
            return None
        return Attachment(self.scanned.digests if self.scanned else (), self.edit)

    @property
    def target_queue(self) -> str | None:
        """The queue that the user named as the target."""
        target = self.spec.target
        return target.queue if target and target.kind == "queue" else None

    @property
    def stays_in_vhost(self) -> bool:
        return (self.target_broker, self.spec.target_vhost) == (self.broker, self.spec.vhost)

    def validate(self) -> None:
        """Raise InvalidReplayError for the first invalid option. Forms and schemas check the ranges of numbers."""
        spec = self.spec
        target = spec.target or Target()
        names = (spec.vhost, spec.queue, target.queue, target.exchange, target.key, target.vhost, *spec.retry_answers)
        if any(name and len(name.encode()) > LONGEST_NAME for name in names):
            raise InvalidReplayError(TOO_LONG)
        if self.target_queue == "":
            raise InvalidReplayError("The target queue name is empty.")
        if "" in spec.retry_answers:
            raise InvalidReplayError("An answer about retries requires a queue name.")
        if self.target_queue == spec.queue and self.stays_in_vhost and not spec.from_archive:
            raise InvalidReplayError("The target queue must be different from the queue being replayed.")
        if self.scanned is not None and spec.undo_of is not None:
            raise InvalidReplayError(UNDO_ONLY)
        if self.scanned is not None and not self.scanned.digests:
            raise InvalidReplayError("The last peek has no such messages anymore. Peek again.")


def build_request(
    broker: Broker,
    spec: Spec,
    target_broker: Broker | None = None,
    header_choices: Mapping[str, HeaderChoice] | None = None,
    scanned: ScanSelectionSummary | None = None,
) -> JobRequest:
    """Apply the undo setting and the queue's saved header edits to a job. Raises InvalidReplayError.

    The choice "keep" overrides a saved edit. With `scanned`, the job takes exactly those messages, even if they have
    reached the limit on repeated replays.
    """
    spec = change_options(spec, keeps_undo=check_undo(is_wanted=spec.keeps_undo).keeps_copies)
    if scanned is not None:
        select = MessageSelection(from_scan=build_reference(scanned.selected))
        spec = change_options(spec, select=select, first=None, hold_after=HOLD_NONE)
    if not isinstance(spec, ReplaySpec):
        return JobRequest(broker, spec, broker, scanned)
    target = spec.target
    if target_broker is not None and target_broker != broker:
        target = msgspec.structs.replace(target, broker_id=target_broker.pk)
    elif target.vhost == spec.vhost:
        target = msgspec.structs.replace(target, vhost=None)
    choices = {**load_header_edits(broker, spec.vhost, spec.queue), **(header_choices or {})}
    _validate_header_paths(choices)
    edits = {path: action for path, action in sorted(choices.items()) if action != "keep"}
    return JobRequest(broker, change_options(spec, target=target, header_edits=edits), target_broker or broker, scanned)


def build_reference(selected: SelectedMessages) -> ScanSelectionReference:
    groups = tuple(selected.group_keys[:_GROUPS_KEPT])
    return ScanSelectionReference(selected.scan_id, selected.scanned_ms, selected.count, groups)


def _validate_header_paths(paths: Collection[str]) -> None:
    if len(paths) > MAX_HEADER_EDITS:
        raise InvalidReplayError(f"A replay can edit at most {MAX_HEADER_EDITS} headers.")
    for path in paths:
        if path in REQUIRED_HEADERS:
            raise InvalidReplayError(f"The header {path} can't be edited, because Warren uses it to track the replay.")
        if not is_editable_header(path):
            detail = f"A header name must have 1 to {MAX_HEADER_PATH:,} characters, and no NUL character."
            raise InvalidReplayError(detail)


def require_own_targets(rights: Rights, request: JobRequest) -> None:
    """Raise InvalidReplayError if the request names a target queue outside the member's teams."""
    for queue in filter(None, (request.target_queue, *request.spec.retry_answers)):
        if not rights.has_permission(Permission.REPLAY, request.target_broker.pk, request.spec.target_vhost, queue):
            raise InvalidReplayError(f"Your role is limited to your team’s queues, and {queue} isn’t one.", "to_queue")


def check_source_and_target(rights: Rights, request: JobRequest) -> int | None:
    """Check that a job's source and target exist, and return the number of ready messages in the source.

    Return None if the broker refuses to report that number. The check uses AMQP with the same credentials as the
    job, so it has the same access. Raises InvalidReplayError.
    """
    require_own_targets(rights, request)
    broker = request.broker
    spec = request.spec
    if spec.undo_of is not None:
        ready: int | None = _count_undo_copies(broker, spec)
    elif spec.from_archive:
        ready = get_archived_messages(broker, spec.vhost, spec.queue).count()
        if not ready:
            raise InvalidReplayError(f"The archive has no messages from {spec.queue}.", "queue")
    else:
        with _connect_to_vhost(rights, broker, spec.vhost, "vhost") as source:
            ready = _count_ready_messages(rights, source, broker, spec.vhost, spec.queue, "queue")
            if request.stays_in_vhost:
                _check_target_exists(rights, source, request)
                return ready
    if spec.target and (spec.target.is_named or not request.stays_in_vhost):
        field = "to_broker" if spec.target.vhost is None else "to_vhost"
        with _connect_to_vhost(rights, request.target_broker, spec.target_vhost, field) as connection:
            _check_target_exists(rights, connection, request)
    return ready


def _count_undo_copies(broker: Broker, spec: Spec) -> int:
    job = Job.objects.filter(pk=spec.undo_of or 0, kind=REPLAY, broker=broker).first()
    if job is None or (job.params["vhost"], job.params["queue"]) != (spec.vhost, spec.queue):
        raise ActionRefusedError(f"{spec.queue} has no job {spec.undo_of}.")
    return require_undo_copies(job)[1]


def _check_target_exists(rights: Rights, connection: Connection, request: JobRequest) -> None:
    broker = request.target_broker
    vhost = request.spec.target_vhost
    target = request.spec.target
    if target and target.queue:
        _count_ready_messages(rights, connection, broker, vhost, target.queue, "to_queue")
    elif target and target.exchange:
        with _convert_lookup_errors(rights, broker, "to_exchange", f"exchange {target.exchange} in vhost {vhost}"):
            connection.get_request_channel().check_exchange_exists(target.exchange.encode())


def _connect_to_vhost(rights: Rights, broker: Broker, vhost: str, field: str) -> Connection:
    try:
        return connect(get_amqp_address(broker, vhost), "Warren: check replay target")
    except BrokerError as error:
        if error.status == _NOT_ALLOWED and "not found" in error.detail:
            raise InvalidReplayError(f"{broker.name} has no vhost {vhost}.", field) from error
        raise InvalidReplayError(explain_broker_error(rights, broker, error), field) from error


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
    """Re-raise errors from looking up a queue or exchange as InvalidReplayError.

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
        raise InvalidReplayError(detail, field) from error
