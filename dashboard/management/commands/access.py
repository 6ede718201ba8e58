"""`warren access`: checks, audits and edits RabbitMQ permissions, on a broker or in a definitions file."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError

from brokers.access import definitions
from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.file_findings import check_definitions_file
from brokers.access.files.read import LARGEST, PermissionFile, read_permission_file
from brokers.access.live import LiveAccess, fetch_live_access
from brokers.access.plans.edits import Edit, EditError, parse_edits
from brokers.access.plans.plan_storage import load_plan_preview
from brokers.core import clock
from brokers.core.text_encoding import FileError
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import AccessIndex, build_access_index
from brokers.rabbitmq.permissions.question import parse_access_question
from dashboard.access.actions.plans import apply_plan, plan_edits, preview_message_loss
from dashboard.access.api.plan_schemas import serialize_plan
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.access.queries.permission_check import decide_access_with_external_auth
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.common.confirmations.contract import Consent
from dashboard.integrations.cli.access_io import (
    DECISION_STATUS,
    ERROR_STATUS,
    FINDING_FIELDS,
    QuestionReader,
    describe_closing,
    format_decision,
    format_finding,
    get_apply_status,
    reaches_severity,
    read_plan_file,
    read_question,
)
from dashboard.integrations.cli.output import CliError
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors, get_broker_by_name

# The exit status of argparse for invalid arguments.
_MISUSED = 2


class Command(SharedCommand):
    """Writes results to stdout as JSON, and messages to stderr."""

    help = "Check, audit and edit a broker's permissions. Checks use the same rules as the broker."

    # True once the arguments have been parsed.
    understood = False
    # The broker's external authorization backends.
    external: tuple[str, ...] = ()
    # The open connections that the broker's permissions don't explain.
    live = LiveAccess()

    def run_from_argv(self, argv: list[str]) -> None:
        """Run the command, and exit with status 3 if the arguments are invalid.

        This lets scripts tell a usage error from the result of a permission check.
        """
        try:
            super().run_from_argv(argv)
        except SystemExit as ended:
            if ended.code == _MISUSED and not self.understood:
                raise SystemExit(ERROR_STATUS) from None
            raise

    def handle(self, *_args: Any, **options: Any) -> None:
        self.understood = True
        try:
            with convert_db_errors_to_command_errors():
                self._run_subcommand(options)
        except CliError as error:
            raise CommandError(str(error), returncode=ERROR_STATUS) from error
        except CommandError as error:
            error.returncode = ERROR_STATUS
            raise

    def _run_subcommand(self, options: dict[str, Any]) -> None:
        if options["verb"] == "apply":
            self._apply_permission_edits(options)
            return
        file = None if options["broker"] else _read_definitions(options["definitions"], options["verb"])
        if file and file.note:
            self.write_note_to_stderr(file.note)
        access = (
            build_access_index(file.definitions, options["rabbitmq"], options["erlang"])
            if file
            else _fetch_access(options["broker"])
        )
        if options["broker"]:
            broker = get_broker_by_name(options["broker"])
            self.external, self.live = list_external_auth_backends(broker.pk), fetch_live_access(broker, access)
        if options["verb"] == "ask":
            self._check_permissions_from_stdin(access)
        elif options["verb"] == "findings":
            findings = self._list_open_findings(access, options["broker"])
            if file:
                findings += check_definitions_file(file)
            self._print_findings(findings, options["fail_on"], as_json=options["json"])
        else:
            raise SystemExit(DECISION_STATUS[self._print_decision(access, read_question(options))])

    def _apply_permission_edits(self, options: dict[str, Any]) -> None:
        """Apply the permission edits in a file, or only preview them if `dry_run` is set.

        The planned changes and any new passwords go to stdout as JSON. Messages go to stderr. Raises CommandError.
        """
        broker, edits, actor = (
            get_broker_by_name(options["broker"]),
            _read_permission_edits(options["plan"]),
            get_command_line_actor(),
        )
        closes = options["close_connections"]
        try:
            plan = plan_edits(actor, broker, edits)
            for warning in load_plan_preview(plan).warnings:
                self.write_note_to_stderr(f"{warning.severity.capitalize()}: {warning.says}")
            passwords: dict[str, str] = {}
            counted_now = preview_message_loss(actor, plan, close_connections=closes)
            for line in describe_closing(counted_now.notes, map(asdict, counted_now.losses)) if closes else ():
                self.write_note_to_stderr(line)
            if counted_now.losses:
                self.write_note_to_stderr(counted_now.summary)
            if not options["dry_run"]:
                # On the command line, the file itself counts as the confirmation.
                consent = Consent(expected_messages=options["expected_messages"], unchecked=True)
                applied = apply_plan(actor, plan, consent, in_background=False, close_connections=closes)
                plan, passwords = applied.plan, applied.passwords
                self.write_note_to_stderr(plan.detail)
        except (ActionRefusedError, EditError) as error:
            raise CommandError(str(error)) from error
        result = serialize_plan(plan, passwords)
        self.stdout.write(result.model_dump_json(indent=2))
        if not options["dry_run"] and get_apply_status(result.model_dump(), close_connections=closes):
            raise SystemExit(1)

    def _check_permissions_from_stdin(self, access: AccessIndex) -> None:
        questions = QuestionReader(self.stderr.write)
        for fields in questions:
            self._print_decision(access, fields)
        if questions.has_errors:
            raise SystemExit(ERROR_STATUS)

    def _print_decision(self, access: AccessIndex, fields: dict[str, Any]) -> bool | None:
        question = parse_access_question(fields)
        answer = self.live.annotate(question, decide_access_with_external_auth(access, question, self.external))
        self.stdout.write(format_decision(fields, allowed=answer.allowed, why=" ".join(answer.why)))
        return answer.allowed

    def _list_open_findings(self, access: AccessIndex, broker: str | None) -> list[AccessFinding]:
        """Return the findings that have not been accepted as risks."""
        index = PermissionIndex(access, broker=get_broker_by_name(broker) if broker else None)
        findings = self.live.add_findings(merge_usage_findings(index, compute_all_security_findings(index)))
        if not broker:
            return findings
        still, accepted = split_open_and_accepted_findings(get_broker_by_name(broker), findings, clock.now())
        if accepted:
            self.write_note_to_stderr(f"{format_count_with_noun(len(accepted), 'accepted risk')} not shown.")
        return still

    def _print_findings(self, findings: list[AccessFinding], fail_on: str | None, *, as_json: bool) -> None:
        for finding in findings:
            fields = {name: getattr(finding, name) for name in FINDING_FIELDS}
            self.stdout.write(format_finding(fields, as_json=as_json))
        if not findings:
            self.write_note_to_stderr("No findings.")
        if reaches_severity((finding.severity for finding in findings), fail_on):
            raise SystemExit(1)


def _fetch_access(broker: str) -> AccessIndex:
    try:
        return definitions.fetch_users_and_permissions(get_broker_by_name(broker))
    except BrokerError as error:
        raise CommandError(f"{error.detail} {error.remedy}".strip()) from error


def _read_definitions(path: str, verb: str) -> PermissionFile:
    try:
        with Path(path).open("rb") as stream:
            file = read_permission_file(stream.read(LARGEST + 1))
    except OSError as error:
        raise CommandError(f"Can't read {path}: {error.strerror}.") from error
    except FileError as error:
        raise CommandError(f"{path}: {error}") from error
    if verb != "findings" and file.has_unnamed_entries:
        raise CommandError(
            f"{path}: The file doesn't name every user and vhost. Use the output of GET /api/permissions."
        )
    return file


def _read_permission_edits(path: str) -> tuple[Edit, ...]:
    try:
        return parse_edits(read_plan_file(path))
    except EditError as error:
        raise CommandError(f"{path}: {error}") from error
