"""`warren definitions`: export, diff and import definitions, for scripts and CI."""

from __future__ import annotations

import io
import json
import logging
import os
import sys
from pathlib import Path
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from brokers.rabbitmq.definitions.comparison import Comparison, Status
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting import definitions as acting
from dashboard.acting import definitions_import as importing
from dashboard.api.confirmation import PreviewOut
from dashboard.api.definitions_shapes import DefinitionsDiff, DefinitionsImport, ImportStatus
from dashboard.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.confirmations.preview import Preview, describe_messages
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables
from dashboard.queries.definitions.report import has_drift, report_lines

logger = logging.getLogger(__name__)

_DRIFT: Final = 1
_ERROR: Final = 2


class Command(WarrenCommand):
    """Results go to stdout, and progress and errors to stderr."""

    help = (
        "Export, compare or import a broker's definitions. "
        "Exit status: 0 if the broker matches the file, 1 if it differs, 2 for an error."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        export = verbs.add_parser("export", help="write a definitions file")
        diff = verbs.add_parser("diff", help="compare a file with the broker; exit with 1 if they differ")
        load = verbs.add_parser("import", help="import a file; exit with 1 if any part was not applied")
        for verb in (export, diff, load):
            verb.add_argument("broker", help="the broker's name in Warren")
            verb.add_argument("--vhost", default="", help="only this vhost (default: the whole broker)")
        export.add_argument("file", nargs="?", default="-", help="default: standard output")
        export.add_argument(
            "--backup", action="store_true", help="export the latest nightly backup instead of the current definitions"
        )
        export.add_argument("--json", action="store_true", help="has no effect: an export is always JSON")
        for verb in (diff, load):
            verb.add_argument("file", help="a definitions file, or - for standard input")
            verb.add_argument("--from-vhost", default="", help="the vhost in the file whose objects go into --vhost")
            verb.add_argument("--json", action="store_true", help="print the REST API response")
        diff.add_argument("--ignore-extra", action="store_true", help="ignore objects that exist only on the broker")
        load.add_argument("--dry-run", action="store_true", help="only show what would change")
        load.add_argument(
            "--delete-extra", action="store_true", help="also delete objects that exist only on the broker"
        )
        load.add_argument(
            "--expected-messages",
            type=int,
            metavar="N",
            help="allow deletions and policy changes that delete up to N messages",
        )

    def handle(self, *_args: Any, **options: Any) -> None:
        """Run a subcommand. Every error exits with 2, so that 1 always means drift."""
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8")  # names and JSON are UTF-8, whatever the locale is
        try:
            with on_prepared_tables():
                run = {"export": self._export, "diff": self._diff, "import": self._import}[options["verb"]]
                matches = run(broker_named(options["broker"]), options)
        except VhostChoiceError as error:
            option = "--from-vhost" if error.choices else "--vhost"
            raise CommandError(f"{str(error).removesuffix('.')} with {option}.", returncode=_ERROR) from error
        except (CommandError, ActRefusedError, DefinitionsError) as error:
            raise CommandError(str(error), returncode=_ERROR) from error
        except Exception as error:
            logger.exception("warren definitions failed")
            raise CommandError(f"Unexpected error: {type(error).__name__}.", returncode=_ERROR) from error
        if not matches:
            raise SystemExit(_DRIFT)

    def _export(self, broker: Broker, options: dict[str, Any]) -> bool:
        if options["backup"] and options["vhost"]:
            raise CommandError("A backup always covers the whole broker. Use --vhost when you import it.")
        if options["backup"]:
            document = acting.open_backup(by_command(), broker, None)
        else:
            document = acting.export(by_command(), broker, options["vhost"])
        text = json.dumps(document, indent=2, ensure_ascii=False, sort_keys=True) + "\n"
        if options["file"] == "-":
            self.stdout.write(text, ending="")
            return True
        try:
            # The file has password hashes.
            with open(options["file"], "w", encoding="utf-8", opener=_open_private) as file:
                file.write(text)
        except OSError as error:
            raise CommandError(f"Can't write {options['file']}: {error.strerror}.") from error
        return True

    def _diff(self, broker: Broker, options: dict[str, Any]) -> bool:
        comparison = _compare(broker, options)
        if options["json"]:
            response = DefinitionsDiff.of(comparison, ignore_extra=options["ignore_extra"])
            self.stdout.write(response.model_dump_json(indent=2))
        else:
            self.stdout.write("\n".join(report_lines(comparison)))
        return not has_drift(comparison, ignore_extra=options["ignore_extra"])

    def _import(self, broker: Broker, options: dict[str, Any]) -> bool:
        actor, vhost, expected = by_command(), options["vhost"], options["expected_messages"]
        if expected is not None and expected < 0:
            raise CommandError("--expected-messages must be 0 or more.")
        comparison = _compare(broker, options)
        selected = importing.default_selection(comparison, delete_extra=options["delete_extra"])
        if not options["json"]:
            self.stdout.write("\n".join(report_lines(comparison)))
        preview = result = None
        if options["dry_run"]:
            counted = importing.preview_import(actor, broker, vhost, selected)
            preview, lines = PreviewOut.of(actor, counted), [*_preview_lines(counted), "Dry run: nothing was changed."]
        else:
            try:
                consent = Consent(expected_messages=expected)
                outcome = importing.start_import(actor, broker, vhost, selected, consent, on_progress=self._progress)
            except ConfirmationRequiredError as error:
                count = error.preview.messages
                hint = (
                    "Confirm the import in the web UI."
                    if count is None
                    else f"To confirm, add --expected-messages {count}."
                )
                lines = [*filter(None, [error.reason]), *_preview_lines(error.preview), f"Nothing was changed. {hint}"]
                raise CommandError("\n".join(lines)) from error
            result = ImportStatus.of(outcome)
            lines = [*result.failures, result.message]
        if options["json"]:
            response = DefinitionsImport(diff=DefinitionsDiff.of(comparison), preview=preview, result=result)
            lines = [response.model_dump_json(indent=2)]
        self.stdout.write("\n".join(lines))
        unresolved = comparison.problems or comparison.with_status(Status.CONFLICT)
        return not unresolved and (result is None or result.state == "done")

    def _progress(self, sent: int, total: int) -> None:
        if total > importing.MAX_INLINE:
            self.say(f"{sent:,} of {total:,} sent")


def _compare(broker: Broker, options: dict[str, Any]) -> Comparison:
    name = options["file"]
    try:
        with sys.stdin.buffer if name == "-" else Path(name).open("rb") as file:
            document = acting.read_file(file.read(acting.MAX_FILE_BYTES + 1))
    except OSError as error:
        raise CommandError(f"Can't read {name}: {error.strerror}.") from error
    except DefinitionsError as error:
        raise CommandError(f"{'Standard input' if name == '-' else name}: {error}") from error
    return acting.diff(by_command(), broker, options["vhost"], document, options["from_vhost"])


def _preview_lines(preview: Preview) -> list[str]:
    losses = [f"  {loss.name!r} in {loss.vhost!r}: {describe_messages(loss.messages)}" for loss in preview.listed]
    more = [f"  and {len(preview.unlisted):,} more"] if preview.unlisted else []
    return [preview.summary, *losses, *more, *preview.notes]


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
