"""`warren messages`. Only what has no size limit is implemented here: exporting, archiving and publishing files."""

import json
import sys
from argparse import Namespace

from django.core.management.base import CommandError

from brokers.core.text_encoding import FileError
from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.reading import Content, iter_with_reader
from brokers.messages.errors import ContentUnavailableError, MaskedExportError
from brokers.messages.files.export import to_peeked_message
from brokers.messages.files.spool import Spool
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.peek.streams import InvalidOffsetError, parse_stream_offset
from brokers.messages.reading.queues.planning import PeekMethod
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.messages.sending.publishing.publisher import PublishStatus
from brokers.messages.store.safety_copies import describe_new_copies, get_queue_copies
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.raw_message import message_to_json
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.integrations.cli.arguments import ALL_MESSAGES, ALLOW_POLICY_HINT
from dashboard.integrations.cli.messages import MAX_PEEK, ReadMessage, ReadResult, print_messages
from dashboard.integrations.cli.output import print_json, print_to_stderr
from dashboard.management.api_command import ApiCommand
from dashboard.management.table_commands import get_broker_by_name, use_database
from dashboard.messages.actions import archive
from dashboard.messages.actions import messages as acting
from dashboard.messages.actions.publish_file import PublishTarget, publish_file
from dashboard.messages.actions.reveal import get_masked_or_unmasked_content_reader
from dashboard.messages.queries.collected import PEEK_ADVICE, describe_collected

_FATES = {
    PublishStatus.UNROUTABLE: "they were unroutable",
    PublishStatus.REFUSED: "they were rejected",
    PublishStatus.UNCONFIRMED: "the broker did not confirm them, so they may have arrived",
}


class Command(ApiCommand):
    def run(self, options: Namespace) -> int:
        is_plain_peek = options.verb == "peek" and not (options.take or options.archive or options.count > MAX_PEEK)
        if is_plain_peek or options.verb == "tail":
            return super().run(options)
        try:
            with use_database():
                return _run_file_verb(get_broker_by_name(options.broker), options)
        except MaskedExportError as error:
            raise CommandError(f"{error.detail} Use --reveal REASON, or --masked for a masked copy.") from error
        except (ActionRefusedError, ContentUnavailableError) as error:
            raise CommandError(str(error)) from error


def _run_file_verb(broker: Broker, options: Namespace) -> int:
    if options.verb == "publish":
        target = PublishTarget(broker, options.vhost, options.exchange, options.key)
        return _publish_messages_from_stdin(target, Consent(expected_messages=options.expected_messages))
    if options.verb == "copies":
        _run_copies_verb(broker, options)
        return 0
    with Spool() as spool:
        return print_messages(_export_messages(broker, spool, options), options)


def _export_messages(broker: Broker, spool: Spool, options: Namespace) -> ReadResult:
    actor, queue, count = get_command_line_actor(), (broker, options.vhost, options.queue), options.count
    if count < 1:
        raise CommandError(f"--count is {count}; it must be at least 1.")
    try:
        start = parse_stream_offset(options.offset)
    except InvalidOffsetError as error:
        raise CommandError(str(error)) from error
    reader = get_masked_or_unmasked_content_reader(
        actor, *queue, options.reveal, messages=None if count == ALL_MESSAGES else count
    )
    is_peek = options.verb != "export"
    allow_masks = is_peek or options.masked
    try:
        report = acting.export_queue_messages(
            actor,
            *queue,
            count,
            spool,
            offset=start,
            archive_if_needed=options.take,
            archive=options.archive,
            allow_policy=options.allow_policy,
            allow_masks=allow_masks or not reader.has_masking_rules,
        )
    except ActionRefusedError as error:
        cause = error.__cause__
        if isinstance(cause, PeekRefusedError) and cause.needs_policy:
            raise CommandError(f"{error} {ALLOW_POLICY_HINT}") from error
        can_archive = isinstance(cause, PeekRefusedError) and cause.plan.method is PeekMethod.ARCHIVE
        hint = " Use --take to archive the messages." if can_archive else ""
        raise CommandError(f"{error}{hint}") from error
    messages = (
        _convert_message(one, current.read(one.raw), is_peek=is_peek, allow_masks=allow_masks)
        for one, current in iter_with_reader(spool, reader)
    )
    hint = " Use --archive to do that and print them." if report.fewer and report.is_memory_limited else ""
    notes = [describe_new_copies(report.safety_copies)]
    if not report.archived:
        notes.append(describe_collected(queue[0].pk, options.vhost, options.queue, PEEK_ADVICE))
    if not report.order_kept and not report.fewer:
        notes.append(REORDERED)
    return ReadResult(messages, report.archived, f"{report.fewer}{hint}", notes)


def _convert_message(message: PeekedMessage, content: Content, *, is_peek: bool, allow_masks: bool) -> ReadMessage:
    if not allow_masks:
        content.require_no_masks()
    try:
        exported = message_to_json(content.export())
    except CodecError as error:
        raise CommandError(f"Message {message.position} can't be written as JSON: {error}") from error
    details = {
        "position": message.position,
        "offset": message.offset,
        "redelivered": message.redelivered,
        "delivery_count": message.delivery_count,
        "inbox_id": message.archive_id,
        "decoded": json.loads(content.json) if is_peek and content.body.form is BodyForm.DECODED else None,
    }
    return ReadMessage(exported, details, bool(content.masked_value_count))


def _run_copies_verb(broker: Broker, options: Namespace) -> None:
    actor = get_command_line_actor()
    filters = {} if options.replay is None else {"job__pk": options.replay}
    if not options.move and options.delete is None:
        rows = archive.open_safety_copies(actor, broker, options.vhost, options.queue).filter(**filters)
        first = get_masked_or_unmasked_content_reader(actor, broker, options.vhost, options.queue, options.reveal)
        for position, (row, reader) in enumerate(iter_with_reader(rows.iterator(chunk_size=50), first), 1):
            message = to_peeked_message(position, row)
            exported = _convert_message(
                message, reader.read(message.raw), is_peek=False, allow_masks=options.masked
            ).exported
            print_json({"id": row.pk, "replay_id": row.job_id, "note": row.note} | exported, indent=None)
        return
    ids = get_queue_copies(broker, options.vhost, options.queue).filter(**filters).values_list("pk", flat=True)
    selection = archive.ArchiveSelection(options.vhost, options.queue, tuple(ids), is_copies=True)
    if options.move:
        print_json({"moved": archive.move_safety_copies(actor, broker, selection)}, indent=None)
    else:
        consent = Consent(expected_messages=options.delete)
        print_json({"deleted": archive.delete_archived_messages(actor, broker, selection, consent).count}, indent=None)


def _publish_messages_from_stdin(target: PublishTarget, consent: Consent) -> int:
    if sys.stdin.isatty():
        print_to_stderr("Enter one JSON message per line. Press Ctrl-D to finish.")
    try:
        outcome = publish_file(get_command_line_actor(), target, sys.stdin.buffer, consent)
    except ConfirmationRequiredError as error:
        how = f"To publish anyway, add --expected-messages {error.preview.lost_message_count}."
        raise CommandError(error.describe(how)) from error
    except (FileError, ActionRefusedError) as error:
        raise CommandError(f"{error} Nothing was published.") from error
    if not outcome.total:
        print_to_stderr("No messages on stdin. Nothing was published.")
    for failure in outcome.failures:
        print_to_stderr(failure)
    if outcome.error:
        raise CommandError(outcome.error)
    print_json({fate.value: outcome.counts[fate] for fate in PublishStatus}, indent=None)
    for fate, why in _FATES.items():
        if outcome.counts[fate]:
            print_to_stderr(f"{outcome.counts[fate]:,} of {outcome.total:,} messages failed: {why}.")
    return int(not outcome.is_success)
