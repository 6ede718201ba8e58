"""`warren access`: checks, audits and edits RabbitMQ permissions, on a broker or in a definitions file."""

from argparse import Namespace
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import cast

import msgspec
from django.core.management.base import CommandError

from brokers.access import definitions
from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.file_findings import check_definitions_file
from brokers.access.files.read import LARGEST, PermissionFile, read_permission_file
from brokers.access.live import LiveAccess
from brokers.access.live_reading import fetch_live_access
from brokers.access.models import Plan
from brokers.access.plans.edits import EditError, parse_edits
from brokers.core.text_encoding import FileError
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.permissions.model import AccessIndex, build_access_index
from brokers.rabbitmq.permissions.question import parse_access_question
from brokers.registry.models import Broker
from dashboard.access.actions.plans import apply_plan, plan_edits, preview_message_loss
from dashboard.access.api.plan_schemas import serialize_plan
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.access.queries.permission_check import decide_access_with_external_auth
from dashboard.accounts.audit import get_command_line_actor
from dashboard.common.confirmations.contract import Consent
from dashboard.integrations.cli.access import run_access
from dashboard.integrations.cli.main import get_error_status
from dashboard.integrations.cli.output import Json, print_to_stderr
from dashboard.management.table_commands import LocalFlowCommand, get_broker_by_name

# The exit status of argparse for invalid arguments.
_MISUSED = 2


class Command(LocalFlowCommand):
    # True once the arguments have been parsed.
    understood = False

    def run_from_argv(self, argv: list[str]) -> None:
        """Run the command, and exit with status 3 if the arguments are invalid.

        This lets scripts tell a usage error from the result of a permission check.
        """
        try:
            super().run_from_argv(argv)
        except SystemExit as ended:
            if ended.code == _MISUSED and not self.understood:
                raise SystemExit(get_error_status(self.command_name)) from None
            raise

    def run_flow(self, options: Namespace) -> int:
        self.understood = True
        broker = None if options.broker is None else get_broker_by_name(options.broker)
        try:
            return run_access(_LocalTransport(broker, options), options)
        except EditError as error:
            raise CommandError(str(error)) from error


@dataclass(frozen=True, slots=True)
class _LocalTransport:
    """Without a broker, reads the `--definitions` file and doesn't use the database."""

    broker: Broker | None
    options: Namespace

    def check_permissions(self, questions: Iterable[Json]) -> Iterator[tuple[Json, Json]]:
        access, live, file = self._load_permissions()
        external = list_external_auth_backends(self.broker.pk) if self.broker else ()
        for fields in questions:
            question = parse_access_question(fields)
            answer = live.annotate(question, decide_access_with_external_auth(access, question, external))
            if file:
                answer = file.qualify(question, answer)
            yield fields, {"allowed": answer.allowed, "why": " ".join(answer.why)}

    def list_findings(self) -> list[Json]:
        access, live, file = self._load_permissions()
        index = PermissionIndex(access, broker=self.broker)
        findings = live.add_findings(merge_usage_findings(index, compute_all_security_findings(index)))
        if file:
            findings += check_definitions_file(file)
        if self.broker:
            findings, accepted = split_open_and_accepted_findings(self.broker, findings)
            if accepted:
                print_to_stderr(f"{format_count_with_noun(len(accepted), 'accepted risk')} not shown.")
        return [msgspec.to_builtins(finding) for finding in findings]

    def create_plan(self, document: object) -> Json:
        try:
            edits = parse_edits(document)
        except EditError as error:
            raise CommandError(f"{self.options.plan}: {error}") from error
        broker = cast("Broker", self.broker)  # `apply` has no --definitions
        plan = plan_edits(get_command_line_actor(), broker, edits)
        return serialize_plan(plan).model_dump(mode="json")

    def preview_plan(self, plan: Json) -> Json:
        preview = preview_message_loss(
            get_command_line_actor(),
            _load_plan(plan["id"]),
            close_connections=self.options.close_connections,
        )
        losses = [asdict(loss) for loss in preview.losses]
        return {"summary": preview.summary, "losses": losses, "notes": preview.notes}

    def apply_plan(self, plan: Json) -> Iterator[Json]:
        applied = apply_plan(
            get_command_line_actor(),
            _load_plan(plan["id"]),
            Consent(expected_messages=self.options.expected_messages),
            in_background=False,
            close_connections=self.options.close_connections,
        )
        yield serialize_plan(applied.plan, applied.passwords).model_dump(mode="json")

    def _load_permissions(self) -> tuple[AccessIndex, LiveAccess, PermissionFile | None]:
        """Return the permissions, the open connections that they don't explain, and the file that they came from."""
        if self.broker:
            access = _fetch_access(self.broker)
            return access, fetch_live_access(self.broker, access), None
        file = _read_definitions(self.options.definitions, self.options.verb)
        if file.note:
            print_to_stderr(file.note)
        access = build_access_index(file.definitions, self.options.rabbitmq, self.options.erlang)
        return access, LiveAccess(), file


def _load_plan(plan_id: int) -> Plan:
    try:
        return Plan.objects.get(pk=plan_id)
    except Plan.DoesNotExist as error:
        raise CommandError(f"Plan {plan_id} was deleted. Nothing was changed. Run the command again.") from error


def _fetch_access(broker: Broker) -> AccessIndex:
    try:
        return definitions.fetch_users_and_permissions(broker)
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
