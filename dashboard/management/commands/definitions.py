"""`warren definitions`: export, diff and import definitions, for scripts and CI."""

from __future__ import annotations

import io
import json
import logging
import os
import sys
from pathlib import Path
from typing import Any, Final

from django.core.management.base import CommandError

from brokers.rabbitmq.definitions.comparison import Comparison, Status
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions import definitions as acting
from dashboard.actions import definitions_import as importing
from dashboard.api.confirmation import PreviewOut
from dashboard.api.definitions_schemas import DefinitionsDiff, DefinitionsImport, ImportStatus
from dashboard.cli.output import escape_json_for_terminal, escape_multiline_text
from dashboard.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.confirmations.preview import Preview, format_message_count
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import (
    convert_db_errors_to_command_errors,
    get_broker_by_name,
    require_usable_keys,
)
from dashboard.queries.definitions.report import has_drift, iter_report_lines

logger = logging.getLogger(__name__)

_DRIFT: Final = 1
_ERROR: Final = 2


class Command(SharedCommand):
    """Results go to stdout, and progress and errors to stderr."""

    help = (
        "Export, compare or import a broker's definitions. "
        "Exit status: 0 if the broker matches the file, 1 if it differs, 2 for an error."
    )

    def handle(self, *_args: Any, **options: Any) -> None:
        """Run a subcommand. Errors exit with status 2, because 1 means that the broker differs from the file."""
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8")  # Names and JSON are always UTF-8, regardless of the locale.
        try:
            with convert_db_errors_to_command_errors():
                require_usable_keys()
                run = {
                    "export": self._export_definitions,
                    "diff": self._diff_definitions,
                    "import": self._import_definitions,
                }[options["verb"]]
                matches = run(get_broker_by_name(options["broker"]), options)
        except VhostChoiceError as error:
            option = "--from-vhost" if error.choices else "--vhost"
            raise CommandError(f"{str(error).removesuffix('.')} with {option}.", returncode=_ERROR) from error
        except (CommandError, ActionRefusedError, DefinitionsError) as error:
            raise CommandError(str(error), returncode=_ERROR) from error
        except Exception as error:
            logger.exception("warren definitions failed")
            raise CommandError(f"Unexpected error: {type(error).__name__}.", returncode=_ERROR) from error
        if not matches:
            raise SystemExit(_DRIFT)

    def _export_definitions(self, broker: Broker, options: dict[str, Any]) -> bool:
        if options["backup"] and options["vhost"]:
            raise CommandError("A backup always covers the whole broker. Use --vhost when you import it.")
        if options["backup"]:
            document = acting.load_backup(get_command_line_actor(), broker, None)
        else:
            document = acting.get_definitions(get_command_line_actor(), broker, options["vhost"])
        text = escape_json_for_terminal(json.dumps(document, indent=2, ensure_ascii=False, sort_keys=True)) + "\n"
        if options["file"] == "-":
            self.stdout.write(text, ending="")
            return True
        try:
            # The file has password hashes.
            with open(options["file"], "w", encoding="utf-8", opener=_open_private_file) as file:
                file.write(text)
        except OSError as error:
            raise CommandError(f"Can't write {options['file']}: {error.strerror}.") from error
        return True

    def _diff_definitions(self, broker: Broker, options: dict[str, Any]) -> bool:
        comparison = _compare_broker_with_file(broker, options)
        if options["json"]:
            response = DefinitionsDiff.from_comparison(comparison, ignore_extra=options["ignore_extra"])
            self.stdout.write(escape_json_for_terminal(response.model_dump_json(indent=2)))
        else:
            self.stdout.write("\n".join(iter_report_lines(comparison)))
        return not has_drift(comparison, ignore_extra=options["ignore_extra"])

    def _import_definitions(self, broker: Broker, options: dict[str, Any]) -> bool:
        actor, vhost, expected = get_command_line_actor(), options["vhost"], options["expected_messages"]
        if expected is not None and expected < 0:
            raise CommandError("--expected-messages must be 0 or more.")
        comparison = _compare_broker_with_file(broker, options)
        selected = importing.select_changes_to_import_by_default(comparison, delete_extra=options["delete_extra"])
        if not options["json"]:
            self.stdout.write("\n".join(iter_report_lines(comparison)))
        preview = result = None
        if options["dry_run"]:
            counted = importing.preview_import(actor, broker, vhost, selected)
            preview, lines = (
                PreviewOut.from_preview(actor, counted),
                [*_format_preview(counted), "Dry run: nothing was changed."],
            )
        else:
            try:
                consent = Consent(expected_messages=expected)
                outcome = importing.start_import(
                    actor, broker, vhost, selected, consent, on_progress=self._report_progress
                )
            except ConfirmationRequiredError as error:
                count = error.preview.lost_message_count
                hint = (
                    "Confirm the import in the web UI."
                    if count is None
                    else f"To confirm, add --expected-messages {count}."
                )
                lines = [*filter(None, [error.reason]), *_format_preview(error.preview), f"Nothing was changed. {hint}"]
                raise CommandError("\n".join(lines)) from error
            result = ImportStatus.from_outcome(outcome)
            lines = [*result.failures, result.message]
        if options["json"]:
            response = DefinitionsImport(
                diff=DefinitionsDiff.from_comparison(comparison), preview=preview, result=result
            )
            lines = [response.model_dump_json(indent=2)]
        self.stdout.write(escape_multiline_text("\n".join(lines)))
        unresolved = comparison.unimportable_entries or comparison.filter_by_status(Status.CONFLICT)
        return not unresolved and (result is None or result.state == "done")

    def _report_progress(self, sent: int, total: int) -> None:
        if total > importing.MAX_INLINE:
            self.write_note_to_stderr(f"{sent:,} of {total:,} sent")


def _compare_broker_with_file(broker: Broker, options: dict[str, Any]) -> Comparison:
    name = options["file"]
    try:
        with sys.stdin.buffer if name == "-" else Path(name).open("rb") as file:
            document = acting.parse_definitions_file(file.read(acting.MAX_FILE_BYTES + 1))
    except OSError as error:
        raise CommandError(f"Can't read {name}: {error.strerror}.") from error
    except DefinitionsError as error:
        raise CommandError(f"{'Standard input' if name == '-' else name}: {error}") from error
    return acting.compare_file_with_live_definitions(
        get_command_line_actor(), broker, options["vhost"], document, options["from_vhost"]
    )


def _format_preview(preview: Preview) -> list[str]:
    losses = [
        f"  {loss.name!r} in {loss.vhost!r}: {format_message_count(loss.messages)}" for loss in preview.largest_losses
    ]
    more = [f"  and {len(preview.unlisted_losses):,} more"] if preview.unlisted_losses else []
    return [preview.summary, *losses, *more, *preview.notes]


def _open_private_file(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
