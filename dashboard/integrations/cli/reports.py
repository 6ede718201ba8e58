"""Formats the reports that both local and remote commands print. The input is in the REST API's format."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from dashboard.integrations.cli.output import escape_json_for_terminal


def describe_changes_from_file(summary: Mapping[str, Any], *, prune: bool) -> Iterator[str]:
    """Compare a YAML file of alert rules or teams with the database, and yield the differences as lines of text."""
    for name in summary["added"]:
        yield f"+ {name}"
    for name, fields in summary["changed"].items():
        yield f"~ {name}"
        for field, (before, after) in fields.items():
            yield f"    {field}: {_format_value(before)} → {_format_value(after)}"
    for name in summary["others"]:
        yield f"- {name}" if prune else f"  {name} (not in the file, kept)"
    if not (summary["added"] or summary["changed"] or (prune and summary["others"])):
        yield "No changes."
    for warning in summary["warnings"]:
        yield f"Warning: {warning}"


def convert_rules_to_json(rules_file: str) -> str:
    """Convert the text of an alert rules file from YAML to JSON. `warren rules apply` accepts both formats."""
    return escape_json_for_terminal(json.dumps(yaml.safe_load(rules_file), indent=2, ensure_ascii=False)) + "\n"


def _format_value(value: object) -> str:
    return "(default)" if value is None else json.dumps(value, ensure_ascii=False)
