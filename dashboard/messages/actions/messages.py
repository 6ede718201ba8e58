"""Audited actions on a queue's messages: peek, archive, export, and publish.

The pages, the API and the command line share these functions. They raise ActionRefusedError if the broker returns an
error or if it isn't safe to peek at the queue.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace

from brokers.core.units.plurals import format_message_count
from brokers.messages.errors import ArchiveFullError, InexactExportError
from brokers.messages.files.export import ExportReport
from brokers.messages.files.export import export_messages as exporting
from brokers.messages.files.spool import Spool
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.archive.consume_loop import ArchiveResult
from brokers.messages.reading.peek import filtering as scanning
from brokers.messages.reading.peek.peeking import peek_queue as run_peek
from brokers.messages.reading.peek.report import PeekReport
from brokers.messages.reading.peek.streams import Start
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.queues.planning import PeekPlan, QueueProperties
from brokers.messages.reading.read_decision import PeekRefusedError, plan_peek
from brokers.messages.sending.publishing import publisher as publishing
from brokers.messages.sending.publishing.publisher import PublishOutcome, PublishStatus
from brokers.messages.store.safety_copies import describe_new_copies
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.queues.active_replay import check_no_active_replay
from dashboard.messages.actions.publish_confirmation import preview_publish
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.replay_request import LONGEST_NAME, TOO_LONG
from dashboard.messages.actions.team_limit import require_own_receivers


def choose_peek_method(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool | None = None
) -> tuple[QueueProperties, PeekPlan]:
    """Requires the peek permission. This reads no messages, so it isn't recorded in the audit log."""
    require_permission(actor.rights, Permission.PEEK, broker, vhost, queue)
    with failures.convert_broker_errors(actor.rights, broker):
        return plan_peek(broker, vhost, queue, max_count, allow_policy=allow_policy)


def require_repeatable_peek(actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int) -> None:
    """Call this before peeking again only to fetch one message. Raises RefusedError and ActionRefusedError."""
    _, plan = choose_peek_method(actor, broker, vhost, queue, max_count, allow_policy=True)
    if plan.may_archive_all:
        raise ActionRefusedError(
            f"Nothing was read, because another peek could archive other messages from {queue}. "
            "Archive this message first, and then open it in the archive."
        )


def peek_at_messages(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    offset: Start = None,
    *,
    allow_policy: bool | None = None,
) -> PeekReport:
    """Peek at a queue's first messages. Raises RefusedError without the peek permission."""
    with _audit_message_action(actor, "look", Permission.PEEK, broker, vhost, queue, letters=max_count) as done:
        report = run_peek(broker, vhost, queue, max_count, offset, by_whom=actor.who, allow_policy=allow_policy)
        done.detail = _describe_read_and_archived_counts(report.count, report.archived)
    return report


def scan_messages(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    which: scanning.PeekFilter,
    *,
    allow_policy: bool | None = None,
) -> scanning.Scan:
    """Peek at a queue, and group the messages that match `which` by failure cause. Requires the peek permission."""
    with _audit_message_action(actor, "look", Permission.PEEK, broker, vhost, queue, letters=max_count) as done:
        report = scanning.peek_and_group_messages(
            broker, vhost, queue, max_count, which=which, by_whom=actor.who, allow_policy=allow_policy
        )
        done.detail = _describe_read_and_archived_counts(report.peek.count, report.peek.archived)
    return report


def archive_messages(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, *, at_most_s: float | None = None
) -> ArchiveResult:
    """Move a queue's first messages to the archive. Requires the peek and replay permissions."""
    permission = _get_archive_permission(actor, broker, vhost, queue)
    with _audit_message_action(actor, "take", permission, broker, vhost, queue, letters=max_count) as done:
        check_no_active_replay(broker, vhost, queue)
        archived = archiving.archive_messages(broker, vhost, queue, max_count, actor.who, at_most_s=at_most_s)
        done.detail = (
            f"Archived {format_message_count(len(archived.ids))}. {describe_new_copies(archived.again)}".strip()
        )
    return archived


def export_queue_messages(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    spool: Spool,
    *,
    offset: Start = None,
    archive_if_needed: bool = False,
    archive: bool = False,
    allow_policy: bool | None = None,
    allow_masks: bool = False,
) -> ExportReport:
    """Export a queue's messages to a temporary file (`spool`). Requires the peek permission.

    Exported messages are normally requeued. With `archive_if_needed`, those that can't be requeued are moved to
    Warren's archive instead. If `archive` is true, all of them are. Both also require the replay permission.

    Raises MaskedExportError if a message has masked values, unless `allow_masks` is true.
    """
    permission = (
        _get_archive_permission(actor, broker, vhost, queue) if archive_if_needed or archive else Permission.PEEK
    )
    with _audit_message_action(
        actor, "export", permission, broker, vhost, queue, take=archive_if_needed or None, archive=archive or None
    ) as done:
        if archive_if_needed or archive:
            check_no_active_replay(broker, vhost, queue)
        report = exporting(
            broker,
            vhost,
            queue,
            max_count,
            spool,
            actor.who,
            offset=offset,
            archive_if_needed=archive_if_needed,
            archive=archive,
            allow_masks=allow_masks,
            allow_policy=allow_policy,
        )
        counts = _describe_read_and_archived_counts(report.read, report.archived)
        done.detail = f"{counts} {describe_new_copies(report.safety_copies)}".strip()
    return report


def publish_messages(
    actor: Actor,
    broker: Broker,
    vhost: str,
    exchange: str,
    messages: Iterable[RawMessage] | Callable[[], Iterable[RawMessage]],
    consent: Consent,
    *,
    key: str | None = None,
    on_outcome: Callable[[PublishOutcome], None] | None = None,
) -> Counter[PublishStatus]:
    """Publish messages, and return how many ended with each status. Requires the replay permission.

    The messages are iterated more than once. If full queues would drop messages to make room for them, nothing is
    published without `consent`, and ConfirmationRequiredError is raised.

    If loading the messages is slow, pass a function, so that the audit log shows the action while they load.

    `on_outcome` is called with the result of each message that was sent, even if a later one raises an error. If the
    user has access to only some vhosts, RabbitMQ's error text is removed from these results.
    """
    sees_all_vhosts = actor.rights.can_see_whole_broker(broker.pk)
    if any(len(name.encode()) > LONGEST_NAME for name in (exchange, key or "")):
        raise ActionRefusedError(TOO_LONG)
    counts: Counter[PublishStatus] = Counter()
    try:
        with audit_publish(actor, broker, vhost, exchange, key) as done:
            loaded = messages() if callable(messages) else messages
            require_own_receivers(actor.rights, broker, vhost, exchange, loaded, key)
            allowance = require_confirmation(actor, preview_publish(broker, vhost, exchange, loaded, key), consent)
            done.add_details(**allowance.to_audit_log_details())
            try:
                for outcome in publishing.publish_messages(broker, vhost, exchange, loaded, key=key):
                    counts[outcome.fate] += 1
                    if on_outcome is not None:
                        on_outcome(outcome if sees_all_vhosts or not outcome.by_broker else replace(outcome, reason=""))
            except BrokerError as error:
                # For the audit log.
                error.detail += _describe_partial_publish_results(counts)
                raise
            done.detail = f"{format_publish_counts(counts) or 'Nothing'}."
    except ActionRefusedError as error:
        if sees_all_vhosts or not counts:
            raise
        # The error shown to these users omits the broker's text, so add the counts again.
        raise ActionRefusedError(f"{error}{_describe_partial_publish_results(counts)}") from error.__cause__
    return counts


def audit_publish(
    actor: Actor, broker: Broker, vhost: str, exchange: str, key: str | None
) -> AbstractContextManager[AuditedAction]:
    """The caller must check the receivers. See `team_limit`."""
    # The default exchange routes to the queue named by the routing key.
    subject = exchange or key or "(default exchange)"
    return _audit_message_action(
        actor, "publish", Permission.REPLAY, broker, vhost, ANY_QUEUE, subject, exchange=exchange or None, key=key
    )


@contextmanager
def _audit_message_action(
    actor: Actor,
    verb: str,
    permission: Permission,
    broker: Broker,
    vhost: str,
    queue: QueueName,
    subject: str = "",
    **details: object,
) -> Iterator[AuditedAction]:
    """Run an audited action on a queue or exchange. Raises RefusedError and ActionRefusedError."""
    action, intent = f"letters.{verb}", {name: value for name, value in details.items() if value is not None}
    with (
        # Convert errors outside the audited action, so that the audit log records a failure and not a refusal. Some
        # work may already have been done.
        failures.convert_broker_errors(actor.rights, broker),
        act_on_queue(actor, action, permission, broker, vhost, queue, intent, subject) as done,
    ):
        try:
            yield done
        except (ArchiveFullError, InexactExportError, PeekRefusedError, QueueBusyError) as error:
            raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error


def _get_archive_permission(actor: Actor, broker: Broker, vhost: str, queue: str) -> Permission:
    """Return the permission to check. Archiving shows messages like a peek, and removes them like a replay."""
    may_peek = actor.rights.has_permission(Permission.PEEK, broker.pk, vhost, queue)
    return Permission.REPLAY if may_peek else Permission.PEEK


def _describe_partial_publish_results(counts: Counter[PublishStatus]) -> str:
    return f" Before the error: {format_publish_counts(counts)}." if counts.total() > 1 else ""


def format_publish_counts(counts: Counter[PublishStatus]) -> str:
    return ", ".join(f"{count:,} {fate}" for fate, count in counts.items())


def _describe_read_and_archived_counts(count: int, archived: int) -> str:
    into = f" and archived {archived:,} of them" if archived else ""
    return f"Read {format_message_count(count)}{into}."
