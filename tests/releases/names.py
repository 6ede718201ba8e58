"""Lists the current code's names and defaults in each interface that docs/reference/stability.md calls stable."""

import argparse
import json
from collections.abc import Iterator
from typing import get_args

import msgspec
from asgiref.sync import async_to_sync
from django.core.management import BaseCommand, get_commands, load_command_class

from brokers.alerts.rules.document import RuleDocument
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.webhook.template import FIELDS, render_body
from brokers.notifications.message import AlertedObject, Message
from brokers.teams.document import TeamDocument
from dashboard.audit_log.records import CSV_COLUMNS, AuditRecord
from dashboard.core.cells import Cell, ChartPoints, View
from dashboard.core.config.settings_catalog import VARIABLES
from dashboard.integrations.cli.arguments import PARSERS
from dashboard.integrations.gateway import routes
from dashboard.integrations.mcp.server import get_mcp_server
from dashboard.integrations.prometheus import broker_metrics
from dashboard.integrations.prometheus.queue_selection import QueueSelection
from dashboard.integrations.prometheus.warren_metrics import build_prometheus_registry
from dashboard.shell.api.openapi import build_openapi_document
from dashboard.shell.api.urls import api
from dashboard.shell.list_registry import LISTS
from dashboard.shell.live import frames, messages
from dashboard.shell.live.topics import TOPICS
from tests.brokers.metrics.series.histories import BEGIN
from tests.releases.catalog import ROOT
from tests.releases.schemas import flatten_input, flatten_openapi, flatten_output
from tests.support.builders import SnapshotObject, append_snapshot, make_broker


def list_public_names() -> dict[str, list[str]]:
    """Return the sorted names of each interface. Needs an empty database."""
    return {interface: sorted(set(list_names())) for interface, list_names in INTERFACES.items()}


def _list_commands() -> Iterator[str]:
    from_django = set(BaseCommand().create_parser("warren", "")._option_string_actions)
    for name, app in get_commands().items():
        if app == "dashboard":
            parser = load_command_class(app, name).create_parser("warren", name)
            yield from list_arguments(f"warren {name}", parser, from_django)
    for name, add_arguments in PARSERS.items():
        parser = argparse.ArgumentParser()
        add_arguments(parser)
        yield from list_arguments(f"warren --url URL {name}", parser, from_django)


def list_arguments(command: str, parser: argparse.ArgumentParser, ignored: set[str]) -> Iterator[str]:
    """Yield a command's subcommands, options, choices and defaults."""
    yield command
    positionals = [action for action in parser._actions if not action.option_strings]
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                yield from list_arguments(f"{command} {name}", subparser, ignored)
        elif ignored.isdisjoint(action.option_strings):
            for usage in [f"{command} {option}" for option in action.option_strings] or [command]:
                yield usage
                yield from (f"{usage} {choice}" for choice in action.choices or ())
            if not action.required:
                for name in action.option_strings or [f"argument {positionals.index(action) + 1}"]:
                    yield f"{command} default {name}: {action.default!r}"


def _list_mcp_tools() -> Iterator[str]:
    for tool in async_to_sync(get_mcp_server().list_tools)():
        yield from flatten_input(tool.name, tool.input_schema)


def _list_live_protocol() -> Iterator[str]:
    yield from (f"topic {name}" for name in TOPICS)
    for message in get_args(messages.Message):
        yield from flatten_input(f"message {message.__struct_config__.tag}", msgspec.json.schema(message))
    before = View(at_ms=1, cells={"old": Cell("1")})
    after = View(at_ms=2, cells={"new": Cell("2")}, order=["new"], charts={"chart": ChartPoints([1], {})}, shape="new")
    for frame in (
        frames.build_full_state_frame("sub", 1, after, 2),
        frames.build_incremental_frame("sub", 1, before, after, 2),
        frames.build_error_frame("sub", "Invalid."),
    ):
        yield from (f"frame {frame['op']} {key}" for key in frame)
    yield from flatten_output("cell", msgspec.json.schema(Cell))
    yield from flatten_output("chart", msgspec.json.schema(frames.ChartFrame))


def _list_webhook_fields() -> Iterator[str]:
    yield from (f"template variable {name}" for name in FIELDS)
    # Fields that have their default value are omitted from the payload.
    alerted = AlertedObject(**dict.fromkeys(AlertedObject.__struct_fields__, 1))
    payload = json.loads(render_body("", Message("firing", "Title", 1, objects=(alerted,)), "key"))
    yield from (f"payload {key}" for key in payload)
    yield from (f"payload objects[].{key}" for key in payload["objects"][0])


def _list_prometheus_metrics() -> Iterator[str]:
    """Yield the names and labels of a scrape, and the names that a scrape omits while their values are unknown."""
    values = {"ready": 1, "consumer_state": 5}
    objects = {kind: [SnapshotObject("/", "orders", values)] for kind in (Kind.VHOST, Kind.QUEUE)}
    append_snapshot(make_broker(), objects, whole=values, at_ms=BEGIN)
    for family in build_prometheus_registry(BEGIN, QueueSelection(queues=("*",))).collect():
        if family.name.startswith("warren_"):
            yield family.name
            yield from (f"{family.name} label {label}" for label in family._labelnames)
    for kind in (Kind.BROKER, *objects):
        for metric in broker_metrics._list_exported_metrics(kind):
            yield broker_metrics.build_prometheus_metric_name(kind, metric)


def _list_helm_values() -> Iterator[str]:
    return flatten_input("chart", json.loads((ROOT / "docker/helm/warren/values.schema.json").read_text()))


def _list_csv_columns() -> Iterator[str]:
    yield from (f"audit {name}" for name in CSV_COLUMNS)
    for name, listing in LISTS.items():
        yield from (f"{name} {one.measure or one.key}" for one in listing.columns if one.measure or one.value)


INTERFACES = {
    "api": lambda: flatten_openapi(build_openapi_document(api)),
    "audit_records": lambda: flatten_output("record", AuditRecord.model_json_schema()),
    "commands": _list_commands,
    "csv": _list_csv_columns,
    "gateway": lambda: (route.call for route in routes._ROUTES),
    "helm": _list_helm_values,
    "live": _list_live_protocol,
    "mcp": _list_mcp_tools,
    "metrics": _list_prometheus_metrics,
    "rule_files": lambda: flatten_input("rule", RuleDocument.model_json_schema()),
    "settings": lambda: VARIABLES,
    "team_files": lambda: flatten_input("team", TeamDocument.model_json_schema()),
    "webhooks": _list_webhook_fields,
}
