"""Implements the `warren rules` command. The API parses the file."""

import datetime as dt
import json
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from http import HTTPStatus
from typing import Final

import yaml

from brokers.core import clock
from brokers.core.units.durations import parse_duration_seconds
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import (
    CliError,
    Json,
    escape_for_terminal,
    escape_json_for_terminal,
    print_json,
    print_line,
    print_to_stderr,
    read_file,
    write_file,
)
from dashboard.integrations.cli.yaml_files import apply_file, print_file_changes

_FILE: Final = "/alerts/rule-file"


def run(client: Client, options: Namespace) -> int:
    {"export": _export, "apply": _apply, "backtest": _backtest}[options.verb](client, options)
    return 0


def convert_rules_to_json(rules_file: str) -> str:
    """Convert the text of an alert rules file from YAML to JSON. `warren rules apply` accepts both formats."""
    return escape_json_for_terminal(json.dumps(yaml.safe_load(rules_file), indent=2, ensure_ascii=False)) + "\n"


def _export(client: Client, options: Namespace) -> None:
    text = client.get_text(_FILE, "text/yaml")
    write_file(options.file, convert_rules_to_json(text) if options.json else text)


def _apply(client: Client, options: Namespace) -> None:
    apply = partial(apply_file, client, _FILE, read_file(options.file), prune=options.prune, broker=options.broker)
    try:
        summary = apply(dry_run=options.dry_run, accept_conversion=options.yes)
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT or "accept_conversion" not in error.errors:
            raise
        _print_changes(apply(dry_run=True), options)
        advice = "Review the converted rules, then run the command again with --yes."
        raise CliError(f"Nothing was saved. {advice}") from error
    _print_changes(summary, options)


def _print_changes(summary: Json, options: Namespace) -> None:
    if options.json:
        print_json(summary)
        return
    for line in _describe_conversions(summary["conversions"]):
        print_line(line)
    print_file_changes(summary, prune=options.prune)


def _describe_conversions(conversions: list[Json]) -> Iterator[str]:
    """Yield each converted rule with its differences, then each other rule with its reason."""
    converted = [item for item in conversions if item["rules"]]
    for item in converted:
        yield f"Converted: {item['name']} (line {item['line']})"
        yield f"    from: {' '.join(item['expr'].split())}"
        for rule in item["rules"]:
            fields = {"kind": "queue", **rule}
            shown = (name for name in fields if name not in {"name", "note", "mute_recurring"})
            yield f"    to:   {', '.join(f'{name}: {json.dumps(fields[name], ensure_ascii=False)}' for name in shown)}"
        yield from (f"    note: {difference}" for difference in item["differences"])
    for item in conversions:
        if not item["rules"]:
            yield f"Not converted: {item['name']} (line {item['line']})"
            yield f"    {item['reason']} {item['equivalent']}".rstrip()
    if conversions:
        yield f"Prometheus rules converted: {len(converted):,} of {len(conversions):,}."


def _backtest(client: Client, options: Namespace) -> None:
    end = clock.now()
    try:
        start = end - dt.timedelta(seconds=parse_duration_seconds(options.span))
    except (ValueError, OverflowError) as error:
        raise CliError(f"--span: {error}") from error
    period = {"from": start.isoformat(), "to": end.isoformat()}
    file = client.post(f"{_FILE}/validate", read_file(options.file))
    for note in (*_describe_conversions(file["conversions"]), *(f"Warning: {warning}" for warning in file["warnings"])):
        print_to_stderr(escape_for_terminal(note))
    for rule in file["rules"]:
        _print_backtest(client, rule["name"], client.post("/alerts/rules/backtest", rule, **period))


def _print_backtest(client: Client, rule: str, result: Json) -> None:
    alerts, total = result["items"], result["total"]
    for alert in alerts:
        line = {
            "rule": rule,
            "broker": client.broker_names.get(alert["broker_id"]),
            "vhost": alert["vhost"] or "",
            "object": alert["name"],
            "began": alert["began_at"],
            "fired": alert["fired_at"],
            "ended": alert["ended_at"],
            "peak": alert["peak"],
        }
        print_json(line, indent=None)
    limit = f" Only the first {len(alerts):,} are listed." if len(alerts) < total else ""
    print_to_stderr(f"{rule} would have fired {'once' if total == 1 else f'{total:,} times'}.{limit}")
