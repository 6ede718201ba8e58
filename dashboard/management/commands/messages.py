"""`warren messages`: peeks at, exports and publishes messages through stdin and stdout."""

from __future__ import annotations

import json
import os
import sys
from typing import Any

from django.core.management.base import CommandError

from brokers.content.decoding.body import BodyForm
from brokers.messages.content import Content
from brokers.messages.memory_budget import REORDERED
from brokers.messages.peek_planning import PeekMethod
from brokers.messages.peeking import PeekedMessage, PeekRefusedError
from brokers.messages.publish import PublishStatus
from brokers.messages.spool import Spool
from brokers.messages.streams import InvalidOffsetError, parse_stream_offset
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.raw_message import message_to_json
from brokers.registry.models import Broker
from brokers.text_encoding import FileError
from dashboard import formats
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions import messages as acting
from dashboard.actions.publish_file import PublishTarget, publish_file
from dashboard.actions.reveal import get_masked_or_unmasked_content_reader
from dashboard.cli.arguments import ALL_MESSAGES
from dashboard.cli.output import escape_json_for_terminal
from dashboard.cli.reports import describe_masked_messages
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors, get_broker_by_name

_FATES = {
    PublishStatus.UNROUTABLE: "they were unroutable",
    PublishStatus.REFUSED: "they were rejected",
    PublishStatus.UNCONFIRMED: "the broker did not confirm them, so they may have arrived",
}


class Command(SharedCommand):
    """Writes messages to stdout as JSON lines, and progress and errors to stderr."""

    help = (
        "Peek at, export or publish messages as JSON lines on stdin and stdout. The exit status is 0 only if there "
        "were no errors."
    )

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        broker = get_broker_by_name(options["broker"])
        try:
            if options["verb"] == "publish":
                self._publish_messages_from_stdin(broker, options["vhost"], options["exchange"], options["key"])
            else:
                self._read_messages(broker, options)
        except ActionRefusedError as error:
            raise CommandError(str(error)) from error
        except BrokenPipeError:
            # The reader, such as `head`, has exited. Python would report the error again when it closes stdout.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            raise SystemExit(1) from None

    def _read_messages(self, broker: Broker, options: dict[str, Any]) -> None:
        vhost, queue, max_count, take = options["vhost"], options["queue"], options["count"], options["take"]
        if max_count < 1:
            raise CommandError(f"--count is {max_count}; it must be at least 1.")
        try:
            start = parse_stream_offset(options["offset"])
        except InvalidOffsetError as error:
            raise CommandError(str(error)) from error
        reader = get_masked_or_unmasked_content_reader(
            get_command_line_actor(),
            broker,
            vhost,
            queue,
            options["reveal"],
            messages=None if max_count == ALL_MESSAGES else max_count,
        )
        masked = 0
        with Spool() as spool:
            try:
                report = acting.export_queue_messages(
                    get_command_line_actor(),
                    broker,
                    vhost,
                    queue,
                    max_count,
                    spool,
                    offset=start,
                    take=take,
                    archive=options["archive"],
                )
            except ActionRefusedError as error:
                cause = error.__cause__
                can_archive = isinstance(cause, PeekRefusedError) and cause.plan.method is PeekMethod.TAKE
                hint = " Use --take to archive the messages." if can_archive else ""
                raise CommandError(f"{error}{hint}") from error
            for message in spool:
                content = reader.read(message.letter)
                masked += bool(content.masked_value_count)
                self._print_message(message, content, alone=options["verb"] == "export")
        if masked:
            self.write_note_to_stderr(describe_masked_messages(masked))
        if report.taken:
            self.write_note_to_stderr(
                f"Archived {formats.format_count(report.taken)} of {formats.format_count(report.read)} messages "
                "in Warren."
            )
        if report.fewer:
            hint = " Use --archive to do that and print them." if report.is_memory_limited else ""
            self.write_note_to_stderr(f"Not all messages were read. {report.fewer}{hint}")
        elif not report.order_kept:
            self.write_note_to_stderr(REORDERED)
        if report.fewer or (report.taken and not take and not options["archive"]):
            raise SystemExit(1)

    def _print_message(self, message: PeekedMessage, content: Content, *, alone: bool) -> None:
        try:
            letter = message_to_json(content.export())
        except CodecError as error:
            raise CommandError(f"Message {message.position} can't be written as JSON: {error}") from error
        if not alone:
            beside = {
                "position": message.position,
                "offset": message.offset,
                "redelivered": message.redelivered,
                "delivery_count": message.delivery_count,
                "inbox_id": message.inbox_id,
                "decoded": json.loads(content.json) if content.body.form is BodyForm.DECODED else None,
            }
            letter = {name: value for name, value in beside.items() if value is not None} | letter
        utf8 = (getattr(self.stdout, "encoding", None) or "utf-8").lower().replace("-", "") == "utf8"
        self.stdout.write(escape_json_for_terminal(json.dumps(letter, ensure_ascii=not utf8)))

    def _publish_messages_from_stdin(self, broker: Broker, vhost: str, exchange: str, key: str | None) -> None:
        if sys.stdin.isatty():
            self.write_note_to_stderr("Enter one JSON message per line. Press Ctrl-D to finish.")
        target = PublishTarget(broker, vhost, exchange, key)
        try:
            outcome = publish_file(get_command_line_actor(), target, sys.stdin.buffer)
        except (FileError, ActionRefusedError) as error:
            raise CommandError(f"{error} Nothing was published.") from error
        if not outcome.total:
            self.write_note_to_stderr("No messages on stdin. Nothing was published.")
        for failure in outcome.failures:
            self.write_note_to_stderr(failure)
        if outcome.error:
            raise CommandError(outcome.error)
        self.stdout.write(json.dumps({fate.value: outcome.counts[fate] for fate in PublishStatus}))
        for fate, why in _FATES.items():
            if outcome.counts[fate]:
                self.write_note_to_stderr(f"{outcome.counts[fate]:,} of {outcome.total:,} messages failed: {why}.")
        if not outcome.is_success:
            raise SystemExit(1)
