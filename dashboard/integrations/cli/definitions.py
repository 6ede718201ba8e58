"""The flow of `warren definitions`, and its remote transport."""

import json
from argparse import Namespace
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Final, Protocol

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


class DefinitionsTransport(Protocol):
    """Reads and changes one broker's definitions. Results are in the REST API's format."""

    def export_definitions(self, options: Namespace) -> Json: ...

    def diff_file(self, options: Namespace) -> Json: ...

    def import_file(self, options: Namespace, on_diff: Callable[[Json], None]) -> Json:
        """Import the file, or do a dry run. Calls `on_diff` as soon as the differences are known."""


def run(client: Client, options: Namespace) -> int:
    transport = _RemoteTransport(client, f"/brokers/{client.find_broker_id(options.broker)}/definitions")
    try:
        return run_definitions(transport, options)
    except ApiError as error:
        for field in error.errors.keys() & _OPTIONS.keys():
            raise CliError(f"{_OPTIONS[field]}: {error}") from error
        raise


def run_definitions(transport: DefinitionsTransport, options: Namespace) -> int:
    """Run a subcommand, and return 1 if the broker differs from the file afterward."""
    return {"export": _export, "diff": _diff, "import": _import}[options.verb](transport, options)


def build_confirmation_error(reason: str, preview: Json) -> CliError:
    """Return the error for an import that would destroy more than the user confirmed."""
    count = preview["messages"]
    hint = "Confirm the import in the web UI." if count is None else f"To confirm, add --expected-messages {count}."
    return CliError("\n".join([reason, *_describe_message_losses(preview), hint]))


def print_import_progress(sent: int, total: int) -> None:
    print_to_stderr(f"{sent:,} of {total:,} sent")


def _export(transport: DefinitionsTransport, options: Namespace) -> int:
    text = json.dumps(transport.export_definitions(options), indent=2, ensure_ascii=False, sort_keys=True)
    # The file has password hashes.
    write_file(options.file, f"{escape_json_for_terminal(text)}\n", private=True)
    return 0


def _diff(transport: DefinitionsTransport, options: Namespace) -> int:
    diff = transport.diff_file(options)
    if options.ignore_extra:
        diff["drift"] = _has_differences(diff, "new", "changed", "conflict")
    (print_json if options.json else _print_diff)(diff)
    return int(diff["drift"])


def _import(transport: DefinitionsTransport, options: Namespace) -> int:
    if options.expected_messages is not None and options.expected_messages < 0:
        raise CliError("--expected-messages must be 0 or more.")
    response = transport.import_file(options, (lambda _diff: None) if options.json else _print_diff)
    preview, result = response["preview"], response["result"]
    if options.json:
        print_json(response)
    else:
        for line in (
            [*result["failures"], result["message"]]
            if result
            else [preview["summary"], *_describe_message_losses(preview), "Dry run: nothing was changed."]
        ):
            print_line(line)
    return int(_has_differences(response["diff"], "conflict") or (result is not None and result["state"] != "done"))


@dataclass(frozen=True, slots=True)
class _RemoteTransport:
    client: Client
    path: str

    def export_definitions(self, options: Namespace) -> Json:
        if options.backup:
            raise CliError("--backup works only on Warren's machine. Download the backup under Cluster › Definitions.")
        return self.client.get(self.path, vhost=options.vhost)

    def diff_file(self, options: Namespace) -> Json:
        file = read_file(options.file)
        return self.client.post(f"{self.path}/diff", file, vhost=options.vhost, from_vhost=options.from_vhost)

    def import_file(self, options: Namespace, on_diff: Callable[[Json], None]) -> Json:
        query = {name: getattr(options, name) for name in ("vhost", "from_vhost", "delete_extra", "expected_messages")}
        send = partial(self.client.post, f"{self.path}/import", read_file(options.file), **query)
        try:
            response = send(dry_run=options.dry_run)
        except ApiError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            preview = send(dry_run=True)["preview"]
            is_confirmed = preview["messages"] is not None and preview["messages"] <= (options.expected_messages or 0)
            if is_confirmed and not _is_required_message_count_missing(options):
                raise
            # The rest of the API's message explains how to confirm in the API.
            reason = "".join(str(error).partition("Nothing was changed.")[:2])
            raise build_confirmation_error(reason, preview) from error
        if (result := response["result"]) and result["state"] == "running":
            response["result"] = _wait_for_import(self.client, f"{self.path}/imports/{result['job']}")
        on_diff(response["diff"])
        return response


def _is_required_message_count_missing(options: Namespace) -> bool:
    """Return whether --delete-extra was given without the required --expected-messages."""
    return bool(options.delete_extra) and options.expected_messages is None


def _wait_for_import(client: Client, path: str) -> Json:
    statuses, sent = client.poll_job_status(path), 0
    try:
        while (status := next(statuses))["state"] == "running":
            if status["sent"] != sent:
                sent = status["sent"]
                print_import_progress(sent, status["total"])
    except KeyboardInterrupt, CliError:
        print_to_stderr("The import continues in Warren. See its progress under Cluster › Definitions.")
        raise
    return status


def _has_differences(diff: Json, *statuses: str) -> bool:
    """Return whether a definitions diff contains a difference whose status is in `statuses`.

    Also return True if a problem prevents part of the definitions from being imported.
    """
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
        count = "an unknown number of messages" if loss["messages"] is None else format_message_count(loss["messages"])
        route = f". {loss['detail']}" if loss["kind"] == "dead-letter route" else ""
        yield f"  {loss['name']!r} in {loss['vhost']!r}: {count}{route}"
    yield from preview["notes"]
