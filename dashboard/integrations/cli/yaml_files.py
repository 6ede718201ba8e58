"""Applies a YAML file and prints its changes, for `warren rules`, `warren teams` and `warren dashboards`."""

import json
from http import HTTPStatus

from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import Json, print_line


def apply_file(client: Client, path: str, file: bytes, **query: object) -> Json:
    """The API applies a file in one transaction, so a refusal has changed nothing."""
    try:
        return client.post(f"{path}/apply", file, **query)
    except ApiError as error:
        if error.status not in {HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_CONTENT} or "Nothing was" in str(error):
            raise
        raise ApiError(f"{error} Nothing was changed.", error.status, error.errors) from error


def print_file_changes(summary: Json, *, prune: bool) -> None:
    for name in summary["added"]:
        print_line(f"+ {name}")
    for name, fields in summary["changed"].items():
        print_line(f"~ {name}")
        for field, (before, after) in fields.items():
            print_line(f"    {field}: {_format_value(before)} → {_format_value(after)}")
    for name in summary["others"]:
        print_line(f"- {name}" if prune else f"  {name} (not in the file, kept)")
    if not (summary["added"] or summary["changed"] or (prune and summary["others"])):
        print_line("No changes.")
    for warning in summary["warnings"]:
        print_line(f"Warning: {warning}")


def _format_value(value: object) -> str:
    return "(default)" if value is None else json.dumps(value, ensure_ascii=False)
