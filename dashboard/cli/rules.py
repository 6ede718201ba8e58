"""Runs `warren rules` against a remote Warren. The rules file is parsed on the server."""

from __future__ import annotations

import datetime as dt
from argparse import Namespace
from functools import partial
from http import HTTPStatus
from typing import Final

from brokers import clock
from brokers.units.durations import parse_duration_seconds
from dashboard.cli.client import ApiError, Client
from dashboard.cli.conversion_report import NOT_SAVED, describe_conversions
from dashboard.cli.output import CliError, print_json, print_line, print_to_stderr, read_file, write_file
from dashboard.cli.reports import convert_rules_to_json, describe_backtest, describe_changes_from_file

_FILE: Final = "/alerts/rule-file"


def run(client: Client, options: Namespace) -> int:
    if options.verb == "export":
        text = client.get_text(_FILE, "text/yaml")
        write_file(options.file, convert_rules_to_json(text) if options.json else text)
    elif options.verb == "backtest":
        _backtest_rules(client, options)
    else:
        _apply_rules(client, options)
    return 0


def _apply_rules(client: Client, options: Namespace) -> None:
    apply = partial(client.post, f"{_FILE}/apply", read_file(options.file), prune=options.prune, broker=options.broker)
    needs_review = False
    try:
        summary = apply(dry_run=options.dry_run, accept_conversion=options.yes)
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT or "accept_conversion" not in error.errors:
            raise
        summary, needs_review = apply(dry_run=True), True
    if options.json:
        print_json(summary)
    else:
        # Older servers send no conversions.
        conversions = describe_conversions(summary.get("conversions", ()))
        for line in (*conversions, *describe_changes_from_file(summary, prune=options.prune)):
            print_line(line)
    if needs_review:
        raise CliError(NOT_SAVED)


def _backtest_rules(client: Client, options: Namespace) -> None:
    try:
        end = clock.now()
        period = {
            "from": (end - dt.timedelta(seconds=parse_duration_seconds(options.span))).isoformat(),
            "to": end.isoformat(),
        }
    except (ValueError, OverflowError) as error:
        raise CliError(f"--span: {error}") from error
    file = client.post(f"{_FILE}/validate", read_file(options.file))
    for note in describe_conversions(file.get("conversions", ())):
        print_to_stderr(note)
    for rule in file["rules"]:
        result = client.post("/alerts/rules/backtest", rule, **period)
        for episode in result["items"]:
            line = {
                "rule": rule["name"],
                "broker": client.broker_names.get(episode["broker_id"]),
                "vhost": episode["vhost"] or "",
                "object": episode["name"],
                **{name: episode[f"{name}_at"] for name in ("began", "fired", "ended")},
                "peak": episode["peak"],
            }
            print_json(line, indent=None)
        listed = len(result["items"])
        limit = f" Only the first {listed:,} are listed." if listed < result["total"] else ""
        print_to_stderr(describe_backtest(rule["name"], result["total"]) + limit)
