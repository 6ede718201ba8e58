"""`manage.py messages`: look at a queue's letters, export them, and publish messages, by stdin and stdout."""

from __future__ import annotations

import io
import json
import os
import sys
from typing import Any, cast

from django.core.management.base import CommandError, CommandParser

from brokers.messages.json_lines import LineError, read_lines
from brokers.messages.look import FoundLetter, LookRefusedError
from brokers.messages.look_plan import Method
from brokers.messages.publish import Fate, PublishOutcome
from brokers.messages.spool import Spool
from brokers.messages.streams import BadStartError, start_of
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import to_json
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting import messages as acting
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables

_ALL = 1_000_000_000
# Messages that did not arrive are named one by one, up to so many.
_NAMED = 20
_FATES = {
    Fate.UNROUTABLE: "they were unroutable",
    Fate.REFUSED: "they were rejected",
    Fate.UNCONFIRMED: "the broker did not confirm them, so they may have arrived",
}


class Command(WarrenCommand):
    """Messages go to stdout as JSON lines, sentences to stderr."""

    help = (
        "Peek at, export or publish messages as JSON lines on stdin and stdout. The exit status is 0 only if there "
        "were no errors."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        look = verbs.add_parser("look", help="print the first messages in a queue without removing them")
        look.add_argument("--count", type=int, metavar="N", default=10, help="number of messages (default: 10)")
        export = verbs.add_parser(
            "export", help="print all messages in a queue, in the format that `messages publish` reads"
        )
        export.add_argument("--count", type=int, metavar="N", default=_ALL, help="only the first N messages")
        for reading in (look, export):
            _name(reading, "queue")
            reading.add_argument(
                "--take",
                action="store_true",
                help="archive messages in Warren if requeuing would destroy them",
            )
            reading.add_argument(
                "--offset", default="", help="stream offset to start at: first, last, a number or a time"
            )
        publish = verbs.add_parser("publish", help="publish messages from stdin, one JSON object per line")
        _name(publish, "exchange")
        publish.add_argument("--key", help="the routing key for all messages (default: each message's own key)")

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        broker = broker_named(options["broker"])
        try:
            if options["verb"] == "publish":
                self._publish(broker, options["vhost"], options["exchange"], options["key"])
            else:
                self._read(broker, options)
        except ActRefusedError as error:
            raise CommandError(str(error)) from error
        except BrokenPipeError:
            # Whoever read the letters has enough. Python would complain again when it closes stdout.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            raise SystemExit(1) from None

    def _read(self, broker: Broker, options: dict[str, Any]) -> None:
        vhost, queue, max_count, take = options["vhost"], options["queue"], options["count"], options["take"]
        if max_count < 1:
            raise CommandError(f"--count is {max_count}; it must be at least 1.")
        try:
            start = start_of(options["offset"])
        except BadStartError as error:
            raise CommandError(str(error)) from error
        with Spool() as spool:
            try:
                report = acting.export(by_command(), broker, vhost, queue, max_count, spool, offset=start, take=take)
            except ActRefusedError as error:
                cause = error.__cause__
                can_archive = isinstance(cause, LookRefusedError) and cause.plan.method is Method.TAKE
                hint = " Use --take to archive the messages." if can_archive else ""
                raise CommandError(f"{error}{hint}") from error
            for message in spool:
                self._print(message, alone=options["verb"] == "export")
        if report.taken:
            self.say(f"Archived {formats.count(report.taken)} of {formats.count(report.read)} messages in Warren.")
        if report.fewer:
            self.say(f"Not all messages were read. {report.fewer}")
        if report.fewer or (report.taken and not take):
            raise SystemExit(1)

    def _print(self, message: FoundLetter, *, alone: bool) -> None:
        try:
            letter = to_json(message.letter)
        except CodecError as error:
            raise CommandError(f"Message {message.position} can't be written as JSON: {error}") from error
        if not alone:
            beside = {
                "position": message.position,
                "offset": message.offset,
                "redelivered": message.redelivered,
                "delivery_count": message.delivery_count,
                "inbox_id": message.inbox_id,
            }
            letter = {name: value for name, value in beside.items() if value is not None} | letter
        utf8 = (getattr(self.stdout, "encoding", None) or "utf-8").lower().replace("-", "") == "utf8"
        self.stdout.write(json.dumps(letter, ensure_ascii=not utf8))

    def _publish(self, broker: Broker, vhost: str, exchange: str, key: str | None) -> None:
        failed = 0

        def name_failure(outcome: PublishOutcome) -> None:
            nonlocal failed
            if outcome.fate is not Fate.ROUTED:
                failed += 1
                if failed <= _NAMED:
                    self.say(f"Line {lines[outcome.number - 1]}: {outcome.reason}")

        with Spool() as spool:
            lines = self._stdin(spool)
            letters = (message.letter for message in spool)
            counts = acting.publish(by_command(), broker, vhost, exchange, letters, key=key, on_outcome=name_failure)
        self.stdout.write(json.dumps({fate.value: counts[fate] for fate in Fate}))
        for fate, why in _FATES.items():
            if counts[fate]:
                self.say(f"{formats.count(counts[fate])} of {formats.count(len(lines))} messages failed: {why}.")
        if failed:
            raise SystemExit(1)

    def _stdin(self, spool: Spool) -> list[int]:
        """Read all messages before the first is sent; return the numbers of their lines. Raises CommandError."""
        if sys.stdin.isatty():
            self.say("Enter one JSON message per line. Press Ctrl-D to finish.")
        lines = []
        try:
            for number, letter in read_lines(cast("io.BufferedReader", sys.stdin.buffer)):
                lines.append(number)
                spool.add(FoundLetter(number, letter))
        except LineError as error:
            raise CommandError(f"{error} Nothing was published.") from error
        if not lines:
            self.say("No messages on stdin. Nothing was published.")
        return lines


def _name(parser: CommandParser, what: str) -> None:
    parser.add_argument("broker", help="the broker's name in Warren")
    parser.add_argument("vhost")
    parser.add_argument(what, help="empty for the default exchange" if what == "exchange" else None)
