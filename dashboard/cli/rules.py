"""Runs `warren rules` against a remote Warren. The rules file is parsed on the server."""

from __future__ import annotations

import datetime as dt
from argparse import Namespace
from typing import Final

from brokers import clock
from brokers.units.durations import parse_duration_seconds
from dashboard.cli.client import Client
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
        summary = client.post(f"{_FILE}/apply", read_file(options.file), dry_run=options.dry_run, prune=options.prune)
        if options.json:
            print_json(summary)
        for line in () if options.json else describe_changes_from_file(summary, prune=options.prune):
            print_line(line)
    return 0


def _backtest_rules(client: Client, options: Namespace) -> None:
    try:
        end = clock.now()
        period = {
            "from": (end - dt.timedelta(seconds=parse_duration_seconds(options.span))).isoformat(),
            "to": end.isoformat(),
        }
    except (ValueError, OverflowError) as error:
        raise CliError(f"--span: {error}") from error
    for rule in client.post(f"{_FILE}/validate", read_file(options.file))["rules"]:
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
