"""`manage.py access`: who may do what, on a broker or by a definitions file that no broker has yet, and its edits."""

from __future__ import annotations

import argparse
import io
import json
import re
import sys
from pathlib import Path
from typing import Any, cast

import msgspec
from django.core.management.base import CommandError, CommandParser
from django.utils import timezone

from brokers.access import definitions
from brokers.access.file_findings import file_findings
from brokers.access.models import PlanState
from brokers.access.plans.edits import Edit, EditError, edits_of
from brokers.access.plans.plan_storage import preview_in
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.permissions.decision import Answer
from brokers.rabbitmq.permissions.findings import AccessFinding, FindingSeverity
from brokers.rabbitmq.permissions.model import Access
from brokers.rabbitmq.permissions.question import OF_DECLARATIONS, OPERATIONS, QuestionError, question_of
from brokers.text_encoding import FileError, parse_json, read_json, split_lines
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting.access import apply, plan_edits, preview
from dashboard.api.access_shapes import plan_item
from dashboard.confirmations.contract import Consent
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named
from dashboard.queries.access.all_findings import all_findings
from dashboard.queries.access.findings import open_findings
from dashboard.queries.access.index import Index
from dashboard.queries.access.question_box import decide_in_full
from dashboard.queries.access.visible_permissions import external
from dashboard.queries.access_edits.words import counted

_EXIT = {True: 0, False: 1, None: 2}
# For whatever is no answer: 1 and 2 mean denied and undecidable.
_NO_ANSWER = 3
# What argparse exits with.
_MISUSED = 2
_LONGEST_QUESTION = 1_000_000
_VERSION = re.compile(r"[0-9]+(\.[0-9]+)*([-+~].*)?", re.ASCII)


class Command(WarrenCommand):
    """Answers go to stdout as JSON, sentences to stderr."""

    help = "Check, audit and edit a broker's permissions. Checks use the same rules as the broker."

    # The command line was right.
    understood = False
    # Other authorities of the broker that is asked about.
    external: tuple[str, ...] = ()

    def run_from_argv(self, argv: list[str]) -> None:
        """Exit with 3 where the command line itself is wrong, so that a script never takes a typing error for a no."""
        try:
            super().run_from_argv(argv)
        except SystemExit as ended:
            if ended.code == _MISUSED and not self.understood:
                raise SystemExit(_NO_ANSWER) from None
            raise

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        may = verbs.add_parser(
            "may",
            help="check one operation; exit status 0: allowed, 1: denied, 2: undecidable, 3: error",
        )
        may.add_argument("user")
        may.add_argument("vhost")
        may.add_argument("operation", help=", ".join(OPERATIONS))
        may.add_argument("arguments", nargs="*", metavar="NAME=VALUE", help="such as queue=orders routing_key=eu")
        ask = verbs.add_parser("ask", help="check operations from stdin, one JSON object per line")
        findings = verbs.add_parser("findings", help="list permission findings")
        findings.add_argument(
            "--fail-on",
            choices=[severity.value for severity in FindingSeverity],
            help="exit with 1 if a finding has this severity or higher",
        )
        findings.add_argument("--json", action="store_true", help="print one JSON object per line")
        for verb in (may, ask, findings):
            where = verb.add_mutually_exclusive_group(required=True)
            where.add_argument("--broker", help="a broker's name in Warren")
            where.add_argument("--definitions", metavar="FILE", help="a definitions file")
            verb.add_argument(
                "--rabbitmq",
                default="",
                type=_version,
                metavar="VERSION",
                help="with a file: the version of the broker that will import it, e.g. 4.3.6 (default: the file's)",
            )
            verb.add_argument(
                "--erlang",
                default="",
                type=_version,
                metavar="VERSION",
                help="with a file: the Erlang version of that broker, e.g. 29 (default: the newest)",
            )
        edit = verbs.add_parser("apply", help="edit a broker's users, vhosts, permissions and limits from a file")
        edit.add_argument("broker", help="the broker's name in Warren")
        edit.add_argument("plan", metavar="PLAN.json", help="a file of edits (see docs/access.md)")
        edit.add_argument("--dry-run", action="store_true", help="only show what would change")
        edit.add_argument(
            "--expected-messages",
            type=int,
            metavar="N",
            help="change nothing if the vhosts to delete hold more than N messages, or an unknown number",
        )

    def handle(self, *_args: Any, **options: Any) -> None:
        self.understood = True
        try:
            self._run(options)
        except CommandError as error:
            error.returncode = _NO_ANSWER
            raise

    def _run(self, options: dict[str, Any]) -> None:
        if options["verb"] == "apply":
            self._apply(options)
            return
        access = _access(options)
        self.external = external(broker_named(options["broker"]).pk) if options["broker"] else ()
        if options["verb"] == "ask":
            self._ask(access)
        elif options["verb"] == "findings":
            findings = self._open_findings(access, options["broker"])
            if options["definitions"]:
                findings += file_findings(Path(options["definitions"]).read_bytes())
            self._print_findings(findings, options["fail_on"], as_json=options["json"])
        else:
            fields = {"user": options["user"], "vhost": options["vhost"], "operation": options["operation"]}
            try:
                answer = self._answer(access, fields | _arguments(options["arguments"]))
            except QuestionError as error:
                raise CommandError(str(error)) from error
            self._print(fields | _arguments(options["arguments"]), answer)
            raise SystemExit(_EXIT[answer.allowed])

    def _apply(self, options: dict[str, Any]) -> None:
        """Plan the edits of a file and apply them; with `dry_run` only print the plan.

        The plan goes to stdout as JSON, new passwords with it; sentences go to stderr. Raises CommandError.
        """
        broker, edits, actor = broker_named(options["broker"]), _edits(options["plan"]), by_command()
        try:
            plan = plan_edits(actor, broker, edits)
            for warning in preview_in(plan).warnings:
                self.say(f"{warning.severity.capitalize()}: {warning.says}")
            passwords: dict[str, str] = {}
            if (counted_now := preview(actor, plan)).losses:
                self.say(counted_now.summary)
            if not options["dry_run"]:
                # Whoever can run commands confirmed by the file's content.
                consent = Consent(expected_messages=options["expected_messages"], unchecked=True)
                applied = apply(actor, plan, consent, in_background=False)
                plan, passwords = applied.plan, applied.passwords
                self.say(plan.sentence)
        except (ActRefusedError, EditError) as error:
            raise CommandError(str(error)) from error
        self.stdout.write(plan_item(plan, passwords).model_dump_json(indent=2))
        if not options["dry_run"] and plan.state != PlanState.APPLIED:
            raise SystemExit(1)

    def _ask(self, access: Access) -> None:
        wrong = 0
        try:
            for number, line in split_lines(cast("io.BufferedReader", sys.stdin.buffer), _LONGEST_QUESTION):
                try:
                    fields = msgspec.convert(parse_json(line, first_line=number), type=dict[str, Any])
                    self._print(fields, self._answer(access, fields))
                except (QuestionError, msgspec.ValidationError) as error:
                    wrong += 1
                    self.stderr.write(f"Line {number}: {error}")
                except FileError as error:
                    wrong += 1
                    self.stderr.write(str(error))
        except FileError as error:
            raise CommandError(str(error)) from error
        if wrong:
            raise SystemExit(_NO_ANSWER)

    def _answer(self, access: Access, fields: dict[str, Any]) -> Answer:
        return decide_in_full(access, question_of(fields), self.external)

    def _print(self, fields: dict[str, Any], answer: Answer) -> None:
        line = {**fields, "allowed": answer.allowed, "why": " ".join(answer.why)}
        self.stdout.write(json.dumps(line, ensure_ascii=False))

    def _open_findings(self, access: Access, broker: str | None) -> list[AccessFinding]:
        """Return the findings that nobody accepted."""
        findings = all_findings(Index(access))
        if not broker:
            return findings
        still, accepted = open_findings(broker_named(broker), findings, timezone.now())
        if accepted:
            self.say(f"{counted(len(accepted), 'accepted risk')} not shown.")
        return still

    def _print_findings(self, findings: list[AccessFinding], fail_on: str | None, *, as_json: bool) -> None:
        for finding in findings:
            self.stdout.write(
                msgspec.json.encode(finding).decode() if as_json else f"{finding.severity.capitalize()}: {finding.says}"
            )
        if not findings:
            self.say("No findings.")
        rank = list(FindingSeverity).index
        if fail_on and any(rank(finding.severity) >= rank(FindingSeverity(fail_on)) for finding in findings):
            raise SystemExit(1)


def _access(options: dict[str, Any]) -> Access:
    if options["broker"]:
        try:
            return definitions.of_broker(broker_named(options["broker"]))
        except BrokerError as error:
            raise CommandError(f"{error.sentence} {error.remedy}".strip()) from error
    try:
        data = Path(options["definitions"]).read_bytes()
        return definitions.of_file(data, options["rabbitmq"], options["erlang"])
    except OSError as error:
        raise CommandError(f"Can't read {options['definitions']}: {error.strerror}.") from error
    except definitions.DefinitionsError as error:
        raise CommandError(f"{options['definitions']}: {error}") from error


def _version(text: str) -> str:
    if text and not _VERSION.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a valid version. Use a format such as 4.3.6 or 29.")
    return text


def _arguments(pairs: list[str]) -> dict[str, Any]:
    arguments: dict[str, Any] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals:
            raise CommandError(f"Write {pair!r} as NAME=VALUE, such as queue={pair}.")
        arguments[name if name in OF_DECLARATIONS else name.replace("-", "_")] = value
    return arguments


def _edits(path: str) -> tuple[Edit, ...]:
    try:
        return edits_of(read_json(Path(path).read_bytes()))
    except OSError as error:
        raise CommandError(f"Can't read {path}: {error.strerror}.") from error
    except (FileError, EditError) as error:
        raise CommandError(f"{path}: {error}") from error
