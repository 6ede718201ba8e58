"""Base classes for Warren's management commands."""

from __future__ import annotations

import argparse
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from dashboard.integrations.cli.arguments import CONNECTION_HELP, PARSERS
from dashboard.integrations.cli.output import escape_multiline_text


class WarrenCommand(BaseCommand):
    """Base class for Warren's management commands.

    It skips Django's system checks, which import every view and are useful only in development.
    """

    requires_system_checks = ()

    def create_parser(self, prog_name: str, subcommand: str, **options: Any) -> CommandParser:
        """Accept and ignore `--skip-checks`, for compatibility with existing scripts."""
        parser = super().create_parser(prog_name, subcommand, **options)
        parser.add_argument("--skip-checks", action="store_true", help=argparse.SUPPRESS)
        return parser

    def write_note_to_stderr(self, detail: str) -> None:
        """Write a message to stderr without Django's error color."""
        self.stderr.write(escape_multiline_text(detail), str)


class SharedCommand(WarrenCommand):
    """A command that can run locally or against a remote Warren, through `dashboard.integrations.cli`."""

    @property
    def command_name(self) -> str:
        return type(self).__module__.rpartition(".")[2]

    def add_arguments(self, parser: CommandParser) -> None:
        parser.epilog = CONNECTION_HELP
        PARSERS[self.command_name](parser)


class RemoteCommand(SharedCommand):
    """A command that only works through the REST API, and is implemented in `dashboard.integrations.cli`.

    This class is a stub that provides the text for `--help` and for the command reference.
    """

    def handle(self, *_args: Any, **_options: Any) -> None:
        raise CommandError("This command calls Warren's REST API. Run it from the command line with --url.")
