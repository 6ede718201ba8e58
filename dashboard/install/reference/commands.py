"""Generates the command reference from each command's argument parser."""

import argparse
from collections.abc import Iterator

from django.core.management import load_command_class

from dashboard.install.command_help import COMMANDS
from dashboard.install.reference.markdown import render_page, render_table


def render_command_reference() -> str:
    guide = "[Command line](../guides/integrate/command-line.md)"
    blocks = [f"`warren COMMAND --help` prints the same information. See also {guide}."]
    for heading, names in COMMANDS.items():
        blocks.append(f"## {heading}")
        for name in names:
            parser = load_command_class("dashboard", name).create_parser("warren", name)
            blocks += [f"### {name}", *_render_command_usage(f"warren {name}", parser, parser.description or "")]
    return render_page("Commands", *blocks)


def _render_command_usage(command: str, parser: argparse.ArgumentParser, summary: str) -> Iterator[str]:
    """Yield a command's usage and options, followed by those of its subcommands."""
    declared = parser._actions  # noqa: SLF001 - argparse has no public way to list arguments
    actions = [action for action in declared if action.dest != "help" and action.help != argparse.SUPPRESS]
    subcommands = next((action for action in actions if action.nargs == argparse.PARSER), None)
    arguments = [action for action in actions if action is not subcommands]
    positionals = [_format_argument(action) for action in arguments if not action.option_strings]
    usage = " ".join([command, *positionals, *(["COMMAND"] if subcommands else [])])
    yield f"`{usage}`: {summary}" if summary else f"`{usage}`"
    rows = [(f"`{_format_argument(action)}`", _format_help(action)) for action in arguments]
    if any(action.option_strings or action.help for action in arguments):
        yield render_table(("Argument", "Description"), rows)
    if isinstance(subcommands, argparse._SubParsersAction):  # noqa: SLF001
        summaries = {choice.dest: choice.help or "" for choice in subcommands._choices_actions}  # noqa: SLF001
        for name, subparser in subcommands.choices.items():
            yield from _render_command_usage(
                " ".join([command, *positionals, name]), subparser, summaries.get(name, "")
            )


def _format_argument(action: argparse.Action) -> str:
    value = str(action.metavar or action.dest.upper())
    if action.option_strings:
        return ", ".join(action.option_strings) + ("" if action.nargs == 0 else f" {value}")
    return {"?": f"[{value}]", "*": f"[{value}…]", "+": f"{value}…"}.get(str(action.nargs), value)


def _format_help(action: argparse.Action) -> str:
    parts = [(action.help or "") % vars(action)]
    if action.choices:
        parts.append("one of " + ", ".join(f"`{choice}`" for choice in action.choices))
    if action.required and action.option_strings:
        parts.append("required")
    return "; ".join(filter(None, parts))
