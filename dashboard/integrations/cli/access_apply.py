"""Implements `warren access apply`."""

from argparse import Namespace
from typing import Any, Final

from brokers.core.text_encoding import FileError, read_json
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_json, print_to_stderr, read_file

# Far more than the largest number of edits needs.
_MAX_PLAN_BYTES: Final = 10_000_000


def read_plan_file(name: str) -> Any:
    """Return the JSON in a file of edits. Raises CliError."""
    data = read_file(name, _MAX_PLAN_BYTES + 1)
    if len(data) > _MAX_PLAN_BYTES:
        raise CliError(
            f"{name}: The file is larger than {_MAX_PLAN_BYTES // 1_000_000} MB. Split it into several plans."
        )
    try:
        return read_json(data)
    except FileError as error:
        raise CliError(f"{name}: {error}") from error


def apply_file(client: Client, path: str, options: Namespace) -> int:
    document = read_plan_file(options.plan)
    plan = client.post(f"{path}/plans", document if isinstance(document, dict) else {"edits": document})
    plan_path = f"{path}/plans/{plan['id']}"
    for warning in plan["warnings"]:
        print_to_stderr(f"{warning['severity'].capitalize()}: {warning['says']}")
    body = {"close_connections": options.close_connections}
    _print_preview(client.post(f"{plan_path}/apply", body | {"dry_run": True})["preview"])
    if options.dry_run:
        print_json(plan)
        return 0
    # The file itself counts as the confirmation.
    body |= {"confirm": plan["confirm"] or "", "expected_messages": options.expected_messages}
    plan = _wait_for_plan_and_print_it(client, plan_path, client.post(f"{plan_path}/apply", body))
    check = plan["connection_check"]
    may_keep_access = check and (check["error"] or (options.close_connections and check["still_open"] != []))
    return int(plan["state"] != "applied" or bool(may_keep_access))


def _print_preview(preview: Json) -> None:
    for note in preview["notes"]:
        print_to_stderr(note)
    if preview["losses"]:
        print_to_stderr(preview["summary"])


def _wait_for_plan_and_print_it(client: Client, plan_path: str, plan: Json) -> Json:
    passwords = plan["passwords"]
    updates = client.poll_job_status(plan_path)
    try:
        while plan["state"] == "applying":
            plan = next(updates)
    finally:
        # Warren returns new passwords only once, so print them even if waiting fails.
        print_json(plan | {"passwords": passwords})
    print_to_stderr(plan["sentence"])
    return plan
