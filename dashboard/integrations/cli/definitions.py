"""Implements the `warren definitions` command."""

import json
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from http import HTTPStatus
from typing import Final

from brokers.core.units.plurals import format_message_count
from brokers.rabbitmq.definitions.sections import SECTIONS
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import (
    CliError,
    Json,
    escape_json_for_terminal,
    print_json,
    print_line,
    print_to_stderr,
    read_file,
    write_file,
)

_MARKS: Final = {"conflict": "!", "new": "+", "changed": "~", "extra": "-"}
_OPTIONS: Final = {"vhost": "--vhost", "from_vhost": "--from-vhost"}


def run(client: Client, options: Namespace) -> int:
    """Return 1 if the broker differs from the file afterward."""
    path = f"/brokers/{client.find_broker_id(options.broker)}/definitions"
    try:
        return {"export": _export, "diff": _diff, "import": _import}[options.verb](client, path, options)
    except ApiError as error:
        for field in error.errors.keys() & _OPTIONS.keys():
            raise CliError(f"{_OPTIONS[field]}: {error.errors[field]}") from error
        raise


def write_definitions(name: str, definitions: Json) -> None:
    text = json.dumps(definitions, indent=2, ensure_ascii=False, sort_keys=True)
    # The file has password hashes.
    write_file(name, f"{escape_json_for_terminal(text)}\n", private=True)


def _export(client: Client, path: str, options: Namespace) -> int:
    if options.backup:
        raise CliError("--backup works only on Warren's machine. Download the backup under Cluster › Definitions.")
    write_definitions(options.file, client.get(path, vhost=options.vhost))
    return 0


def _diff(client: Client, path: str, options: Namespace) -> int:
    diff = client.post(f"{path}/diff", read_file(options.file), vhost=options.vhost, from_vhost=options.from_vhost)
    if options.ignore_extra:
        diff["drift"] = _has_differences(diff, "new", "changed", "conflict")
    (print_json if options.json else _print_diff)(diff)
    return int(diff["drift"])


def _import(client: Client, path: str, options: Namespace) -> int:
    if options.expected_messages is not None and options.expected_messages < 0:
        raise CliError("--expected-messages must be 0 or more.")
    response = _send_import(client, path, options)
    if response["result"] and response["result"]["state"] == "running":
        response["result"] = _wait_for_import(client, f"{path}/imports/{response['result']['job']}")
    preview, result = response["preview"], response["result"]
    if options.json:
        print_json(response)
    else:
        _print_diff(response["diff"])
        for line in (
            [*result["failures"], result["message"]]
            if result
            else [preview["summary"], *_describe_message_losses(preview), "Dry run: nothing was changed."]
        ):
            print_line(line)
    return int(_has_differences(response["diff"], "conflict") or (result is not None and result["state"] != "done"))


def _send_import(client: Client, path: str, options: Namespace) -> Json:
    query = {name: getattr(options, name) for name in ("vhost", "from_vhost", "delete_extra", "expected_messages")}
    send = partial(client.post, f"{path}/import", read_file(options.file), **query)
    try:
        return send(dry_run=options.dry_run)
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        preview = send(dry_run=True)["preview"]
        count = preview["messages"]
        is_confirmed = count is not None and count <= (options.expected_messages or 0)
        if is_confirmed and not _is_required_message_count_missing(options):
            raise
        # The rest of the API's message explains how to confirm in the API.
        reason = "".join(str(error).partition("Nothing was changed.")[:2])
        hint = "Confirm the import in the web UI." if count is None else f"To confirm, add --expected-messages {count}."
        raise CliError("\n".join([reason, *_describe_message_losses(preview), hint])) from error


def _is_required_message_count_missing(options: Namespace) -> bool:
    return bool(options.delete_extra) and options.expected_messages is None


def _wait_for_import(client: Client, path: str) -> Json:
    statuses, sent = client.poll_job_status(path), 0
    try:
        while (status := next(statuses))["state"] == "running":
            if status["sent"] != sent:
                sent = status["sent"]
                print_to_stderr(f"{sent:,} of {status['total']:,} sent")
    except KeyboardInterrupt, CliError:
        print_to_stderr("The import continues in Warren. See its progress under Cluster › Definitions.")
        raise
    return status


def _has_differences(diff: Json, *statuses: str) -> bool:
    """A problem that prevents part of the definitions from being imported also counts as a difference."""
    has_problem = any(part["problem"] for part in diff["left_out"])
    return has_problem or any(difference["status"] in statuses for difference in diff["differences"])


def _print_diff(diff: Json) -> None:
    labels = {section.name: section.label for section in SECTIONS.values()}
    for difference in sorted(diff["differences"], key=lambda one: list(_MARKS).index(one["status"])):
        where = f" in {difference['vhost']}" if difference["vhost"] else ""
        label = labels.get(difference["section"], difference["section"])
        print_line(f"{_MARKS[difference['status']]} {label} {difference['name']}{where}")
        for change in difference["changes"]:
            old = f"{change['old']} → " if change["old"] else ""
            print_line(f"    {change['setting']}: {old}{change['new']}")
    for part in diff["left_out"]:
        label = "Can't import" if part["problem"] else "Left out"
        print_line(f"{label}: {part['what']}. {part['reason']}")
    print_line(diff["summary"])


def _describe_message_losses(preview: Json) -> Iterator[str]:
    for loss in preview["losses"]:
        count = format_message_count(loss["messages"])
        route = f". {loss['detail']}" if loss["kind"] == "dead-letter route" else ""
        yield f"  {loss['name']!r} in {loss['vhost']!r}: {count}{route}"
    yield from preview["notes"]
