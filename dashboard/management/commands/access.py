"""`warren access`: checks, audits and edits RabbitMQ permissions, on a broker or in a definitions file."""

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

from brokers import clock
from brokers.access import definitions
from brokers.access.file_findings import check_definitions_file
from brokers.access.models import PlanState
from brokers.access.plans.edits import Edit, EditError, parse_edits
from brokers.access.plans.plan_storage import load_plan_preview
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.permissions.decision import AccessDecision
from brokers.rabbitmq.permissions.findings import AccessFinding, FindingSeverity
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.permissions.question import OF_DECLARATIONS, OPERATIONS, QuestionError, parse_access_question
from brokers.text_encoding import FileError, parse_json, read_json, split_lines
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions.access import apply_plan, plan_edits, preview_message_loss
from dashboard.api.access_schemas import serialize_plan
from dashboard.confirmations.contract import Consent
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import get_broker_by_name
from dashboard.queries.access.all_findings import compute_all_security_findings, merge_usage_findings
from dashboard.queries.access.findings import split_open_and_accepted_findings
from dashboard.queries.access.index import PermissionIndex
from dashboard.queries.access.permission_check import decide_access_with_external_auth
from dashboard.queries.access.visible_permissions import list_external_auth_backends
from dashboard.queries.access_edits.descriptions import format_count_with_noun

_EXIT = {True: 0, False: 1, None: 2}
# The exit status for errors, because 1 and 2 mean denied and undecidable.
_NO_ANSWER = 3
# The exit status of argparse for invalid arguments.
_MISUSED = 2
_LONGEST_QUESTION = 1_000_000
_VERSION = re.compile(r"[0-9]+(\.[0-9]+)*([-+~].*)?", re.ASCII)
_FINDING_FIELDS = ("code", "severity", "says", "user", "vhost", "permission", "expression", "fix", "names")


class Command(WarrenCommand):
    """Writes results to stdout as JSON, and messages to stderr."""

    help = "Check, audit and edit a broker's permissions. Checks use the same rules as the broker."

    # True once the arguments have been parsed.
    understood = False
    # The broker's external authorization backends.
    external: tuple[str, ...] = ()

    def run_from_argv(self, argv: list[str]) -> None:
        """Run the command, and exit with status 3 if the arguments are invalid.

        This lets scripts tell a usage error from the result of a permission check.
        """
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
        may.add_argument("user", help="the RabbitMQ user")
        may.add_argument("vhost", help="the vhost's name, such as /")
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
                type=_validate_version,
                metavar="VERSION",
                help="with a file: the version of the broker that will import it, e.g. 4.3.6 (default: the file's)",
            )
            verb.add_argument(
                "--erlang",
                default="",
                type=_validate_version,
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
            self._run_subcommand(options)
        except CommandError as error:
            error.returncode = _NO_ANSWER
            raise

    def _run_subcommand(self, options: dict[str, Any]) -> None:
        if options["verb"] == "apply":
            self._apply_permission_edits(options)
            return
        access = _load_access(options)
        self.external = (
            list_external_auth_backends(get_broker_by_name(options["broker"]).pk) if options["broker"] else ()
        )
        if options["verb"] == "ask":
            self._check_permissions_from_stdin(access)
        elif options["verb"] == "findings":
            findings = self._list_open_findings(access, options["broker"])
            if options["definitions"]:
                findings += check_definitions_file(Path(options["definitions"]).read_bytes())
            self._print_findings(findings, options["fail_on"], as_json=options["json"])
        else:
            fields = {"user": options["user"], "vhost": options["vhost"], "operation": options["operation"]}
            try:
                answer = self._decide_access(access, fields | _parse_name_value_pairs(options["arguments"]))
            except QuestionError as error:
                raise CommandError(str(error)) from error
            self._print_access_decision(fields | _parse_name_value_pairs(options["arguments"]), answer)
            raise SystemExit(_EXIT[answer.allowed])

    def _apply_permission_edits(self, options: dict[str, Any]) -> None:
        """Apply the permission edits in a file, or only preview them if `dry_run` is set.

        The planned changes and any new passwords go to stdout as JSON. Messages go to stderr. Raises CommandError.
        """
        broker, edits, actor = (
            get_broker_by_name(options["broker"]),
            _read_permission_edits(options["plan"]),
            get_command_line_actor(),
        )
        try:
            plan = plan_edits(actor, broker, edits)
            for warning in load_plan_preview(plan).warnings:
                self.write_note_to_stderr(f"{warning.severity.capitalize()}: {warning.says}")
            passwords: dict[str, str] = {}
            if (counted_now := preview_message_loss(actor, plan)).losses:
                self.write_note_to_stderr(counted_now.summary)
            if not options["dry_run"]:
                # On the command line, the file itself counts as the confirmation.
                consent = Consent(expected_messages=options["expected_messages"], unchecked=True)
                applied = apply_plan(actor, plan, consent, in_background=False)
                plan, passwords = applied.plan, applied.passwords
                self.write_note_to_stderr(plan.sentence)
        except (ActionRefusedError, EditError) as error:
            raise CommandError(str(error)) from error
        self.stdout.write(serialize_plan(plan, passwords).model_dump_json(indent=2))
        if not options["dry_run"] and plan.state != PlanState.APPLIED:
            raise SystemExit(1)

    def _check_permissions_from_stdin(self, access: AccessIndex) -> None:
        wrong = 0
        try:
            for number, line in split_lines(cast("io.BufferedReader", sys.stdin.buffer), _LONGEST_QUESTION):
                try:
                    fields = msgspec.convert(parse_json(line, first_line=number), type=dict[str, Any])
                    self._print_access_decision(fields, self._decide_access(access, fields))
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

    def _decide_access(self, access: AccessIndex, fields: dict[str, Any]) -> AccessDecision:
        return decide_access_with_external_auth(access, parse_access_question(fields), self.external)

    def _print_access_decision(self, fields: dict[str, Any], answer: AccessDecision) -> None:
        line = {**fields, "allowed": answer.allowed, "why": " ".join(answer.why)}
        self.stdout.write(json.dumps(line, ensure_ascii=False))

    def _list_open_findings(self, access: AccessIndex, broker: str | None) -> list[AccessFinding]:
        """Return the findings that have not been accepted as risks."""
        index = PermissionIndex(access, broker=get_broker_by_name(broker) if broker else None)
        findings = merge_usage_findings(index, compute_all_security_findings(index))
        if not broker:
            return findings
        still, accepted = split_open_and_accepted_findings(get_broker_by_name(broker), findings, clock.now())
        if accepted:
            self.write_note_to_stderr(f"{format_count_with_noun(len(accepted), 'accepted risk')} not shown.")
        return still

    def _print_findings(self, findings: list[AccessFinding], fail_on: str | None, *, as_json: bool) -> None:
        for finding in findings:
            fields = {name: getattr(finding, name) for name in _FINDING_FIELDS}
            self.stdout.write(
                msgspec.json.encode(fields).decode() if as_json else f"{finding.severity.capitalize()}: {finding.says}"
            )
        if not findings:
            self.write_note_to_stderr("No findings.")
        rank = list(FindingSeverity).index
        if fail_on and any(rank(finding.severity) >= rank(FindingSeverity(fail_on)) for finding in findings):
            raise SystemExit(1)


def _load_access(options: dict[str, Any]) -> AccessIndex:
    if options["broker"]:
        try:
            return definitions.fetch_users_and_permissions(get_broker_by_name(options["broker"]))
        except BrokerError as error:
            raise CommandError(f"{error.sentence} {error.remedy}".strip()) from error
    try:
        data = Path(options["definitions"]).read_bytes()
        return definitions.parse_access_file(data, options["rabbitmq"], options["erlang"])
    except OSError as error:
        raise CommandError(f"Can't read {options['definitions']}: {error.strerror}.") from error
    except definitions.DefinitionsError as error:
        raise CommandError(f"{options['definitions']}: {error}") from error


def _validate_version(text: str) -> str:
    if text and not _VERSION.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a valid version. Use a format such as 4.3.6 or 29.")
    return text


def _parse_name_value_pairs(pairs: list[str]) -> dict[str, Any]:
    arguments: dict[str, Any] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals:
            raise CommandError(f"Write {pair!r} as NAME=VALUE, such as queue={pair}.")
        arguments[name if name in OF_DECLARATIONS else name.replace("-", "_")] = value
    return arguments


def _read_permission_edits(path: str) -> tuple[Edit, ...]:
    try:
        return parse_edits(read_json(Path(path).read_bytes()))
    except OSError as error:
        raise CommandError(f"Can't read {path}: {error.strerror}.") from error
    except (FileError, EditError) as error:
        raise CommandError(f"{path}: {error}") from error
