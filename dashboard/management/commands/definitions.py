"""`warren definitions`: export, diff and import definitions, for scripts and CI."""

import io
import logging
import sys
from argparse import Namespace
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError

from brokers.rabbitmq.definitions.comparison import Comparison
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.cluster.actions import definitions as acting
from dashboard.cluster.actions import definitions_import as importing
from dashboard.cluster.api.definitions_schemas import DefinitionsDiff, ImportStatus
from dashboard.common.confirmations.api import PreviewOut
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.integrations.cli.definitions import build_confirmation_error, print_import_progress, run_definitions
from dashboard.integrations.cli.main import get_error_status
from dashboard.integrations.cli.output import Json
from dashboard.management.table_commands import LocalFlowCommand, get_broker_by_name, require_usable_keys

logger = logging.getLogger(__name__)


class Command(LocalFlowCommand):
    def handle(self, *args: Any, **options: Any) -> None:
        """Exit with status 2 even after an unexpected error, because 1 means that the broker differs from the file."""
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8")  # Names and JSON are always UTF-8, regardless of the locale.
        try:
            super().handle(*args, **options)
        except CommandError:
            raise
        except Exception as error:
            logger.exception("warren definitions failed")
            status = get_error_status(self.command_name)
            raise CommandError(f"Unexpected error: {type(error).__name__}.", returncode=status) from error

    def run_flow(self, options: Namespace) -> int:
        require_usable_keys()
        try:
            return run_definitions(_LocalTransport(get_broker_by_name(options.broker)), options)
        except VhostChoiceError as error:
            option = "--from-vhost" if error.choices else "--vhost"
            raise CommandError(f"{str(error).removesuffix('.')} with {option}.") from error
        except DefinitionsError as error:
            raise CommandError(str(error)) from error


@dataclass(frozen=True, slots=True)
class _LocalTransport:
    broker: Broker

    def export_definitions(self, options: Namespace) -> Json:
        if not options.backup:
            return acting.get_definitions(get_command_line_actor(), self.broker, options.vhost)
        if options.vhost:
            raise CommandError("A backup always covers the whole broker. Use --vhost when you import it.")
        return acting.load_backup(get_command_line_actor(), self.broker, None)

    def diff_file(self, options: Namespace) -> Json:
        comparison = self._compare_with_file(options).omit_permanent_policies()
        return DefinitionsDiff.from_comparison(comparison).model_dump(mode="json")

    def import_file(self, options: Namespace, on_diff: Callable[[Json], None]) -> Json:
        actor, comparison = get_command_line_actor(), self._compare_with_file(options)
        selected = importing.select_changes_to_import_by_default(comparison, delete_extra=options.delete_extra)
        diff = DefinitionsDiff.from_comparison(comparison).model_dump(mode="json")
        on_diff(diff)
        if options.dry_run:
            preview = PreviewOut.from_preview(
                actor, importing.preview_import(actor, self.broker, options.vhost, selected)
            )
            return {"diff": diff, "preview": preview.model_dump(mode="json"), "result": None}
        consent = Consent(expected_messages=options.expected_messages)
        try:
            outcome = importing.start_import(
                actor, self.broker, options.vhost, selected, consent, on_progress=_report_progress
            )
        except ConfirmationRequiredError as error:
            losses = [asdict(loss) for loss in error.preview.losses]
            raise build_confirmation_error(
                str(error),
                {"messages": error.preview.lost_message_count, "losses": losses, "notes": error.preview.notes},
            ) from error
        return {"diff": diff, "preview": None, "result": ImportStatus.from_outcome(outcome).model_dump(mode="json")}

    def _compare_with_file(self, options: Namespace) -> Comparison:
        name = options.file
        try:
            with sys.stdin.buffer if name == "-" else Path(name).open("rb") as file:
                document = acting.parse_definitions_file(file.read(acting.MAX_FILE_BYTES + 1))
        except OSError as error:
            raise CommandError(f"Can't read {name}: {error.strerror}.") from error
        except DefinitionsError as error:
            raise CommandError(f"{'Standard input' if name == '-' else name}: {error}") from error
        return acting.compare_file_with_live_definitions(
            get_command_line_actor(), self.broker, options.vhost, document, options.from_vhost
        )


def _report_progress(sent: int, total: int) -> None:
    if total > importing.MAX_INLINE:
        print_import_progress(sent, total)
