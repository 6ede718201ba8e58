"""`warren completion`: prints a shell completion script. It needs neither the settings nor a database."""

from argparse import ArgumentParser
from typing import Any

import shtab

from dashboard.install.command_help import COMMANDS
from dashboard.integrations.cli.arguments import CONNECTION_OPTIONS, PARSERS
from dashboard.management.arguments import LOCAL_PARSERS
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **options: Any) -> None:
        root = ArgumentParser(prog="warren")
        commands = root.add_subparsers()
        for summaries in COMMANDS.values():
            for name, summary in summaries.items():
                parser = commands.add_parser(name, help=summary)
                if add_arguments := PARSERS.get(name) or LOCAL_PARSERS.get(name):
                    add_arguments(parser)
                for option in CONNECTION_OPTIONS if name in PARSERS else ():
                    parser.add_argument(option, metavar="FILE" if option.endswith("-file") else None)
        _complete_file_names(root)
        self.stdout.write(shtab.complete(root, options["shell"]))


def _complete_file_names(parser: ArgumentParser) -> None:
    for action in parser._actions:  # noqa: SLF001 - argparse has no public list
        if "FILE" in {action.metavar, action.dest.upper()}:
            vars(action)["complete"] = shtab.FILE
        for verb in action.choices.values() if isinstance(action.choices, dict) else ():
            _complete_file_names(verb)
