"""What each of Warren's commands is."""

from __future__ import annotations

import argparse
from typing import Any

from django.core.management.base import BaseCommand, CommandParser


class WarrenCommand(BaseCommand):
    """A command for people: it starts without Django's checks, which are for developers and import every page."""

    requires_system_checks = ()

    def create_parser(self, prog_name: str, subcommand: str, **options: Any) -> CommandParser:
        """Take `--skip-checks` too: scripts may give it, since some commands had checks to skip."""
        parser = super().create_parser(prog_name, subcommand, **options)
        parser.add_argument("--skip-checks", action="store_true", help=argparse.SUPPRESS)
        return parser

    def say(self, sentence: str) -> None:
        """Write to stderr in the terminal's own colour, since the sentence may be no error."""
        self.stderr.write(sentence, str)
