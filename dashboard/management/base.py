"""Base classes for Warren's management commands."""

from typing import Any

from django.core.management.base import BaseCommand, CommandParser

from dashboard.integrations.cli.arguments import CONNECTION_HELP, PARSERS
from dashboard.integrations.cli.output import escape_multiline_text
from dashboard.management.arguments import LOCAL_PARSERS
from dashboard.management.descriptions import DESCRIPTIONS


class WarrenCommand(BaseCommand):
    """Base class for Warren's management commands.

    It skips Django's system checks, which import every view and are useful only in development. A command's
    description and arguments are defined outside its module, which can be imported only after Django's setup.
    """

    requires_system_checks = ()
    # Django's own options still work, but the help leaves them out.
    suppressed_base_arguments = {
        "--version",
        "--verbosity",
        "--settings",
        "--pythonpath",
        "--traceback",
        "--no-color",
        "--force-color",
    }

    def create_parser(self, prog_name: str, subcommand: str, **options: Any) -> CommandParser:
        parser = super().create_parser(prog_name, subcommand, **options)
        parser.description = DESCRIPTIONS[subcommand]
        if subcommand in PARSERS:
            parser.epilog = CONNECTION_HELP
            PARSERS[subcommand](parser)
        elif subcommand in LOCAL_PARSERS:
            LOCAL_PARSERS[subcommand](parser)
        return parser

    def write_note_to_stderr(self, detail: str) -> None:
        """Write a message to stderr without Django's error color."""
        self.stderr.write(escape_multiline_text(detail), str)
