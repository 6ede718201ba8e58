"""Implements `warren access apply`, for an access file or a list of edits."""

import json
import os
from argparse import Namespace
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from brokers.core.text_encoding import FileError, decode_text, parse_json
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_json, print_line, print_to_stderr, read_file

# Far more than the largest number of edits needs.
_MAX_PLAN_BYTES: Final = 10_000_000
# Enough for the longest user name, escaped, and its password.
_BYTES_PER_PASSWORD: Final = 2_000


def apply_file(client: Client, path: str, options: Namespace) -> int:
    content = _read_edits_or_access_file(options.plan)
    if isinstance(content, dict):
        if options.check or options.prune:
            raise CliError("--check and --prune need an access file, not a list of edits.")
        return _apply_plan(client, path, client.post(f"{path}/plans", content), options, as_json=True)
    if options.check:
        differences = client.post(f"{path}/file/check", content)["differences"]
        for line in differences or ["No drift."]:
            print_line(line)
        return int(bool(differences))
    planned = client.post(f"{path}/file/plan", content, prune=options.prune)
    for line in planned["skipped"]:
        print_line(f"Skipped: {line}")
    if planned["plan"] is None:
        print_line("Nothing to change.")
        return 0
    if not options.dry_run and (users := [user for user in planned["connected"] if user not in options.revoke]):
        raise CliError(
            f"Nothing was changed, because these users are connected and not in the file: {', '.join(users)}. "
            "Add them to the file, or pass --revoke USER for each."
        )
    return _apply_plan(client, path, planned["plan"], options, as_json=False)


def _read_edits_or_access_file(name: str) -> Json | bytes:
    """Return a list of edits as a request body, or the bytes of an access file, which Warren parses."""
    data = read_file(name, _MAX_PLAN_BYTES + 1)
    if len(data) > _MAX_PLAN_BYTES:
        raise CliError(f"{name}: The file is larger than {_MAX_PLAN_BYTES // 1_000_000} MB. Split it.")
    try:
        text = decode_text(data)
        document = parse_json(text) if text.lstrip().startswith(("[", "{")) else {}
    except FileError as error:
        raise CliError(f"{name}: {error}") from error
    if isinstance(document, list):
        return {"edits": document}
    return document if "edits" in document else data


def _apply_plan(client: Client, path: str, plan: Json, options: Namespace, *, as_json: bool) -> int:
    plan_path = f"{path}/plans/{plan['id']}"
    body = {"close_connections": options.close_connections}
    _print_preview(plan, client.post(f"{plan_path}/apply", body | {"dry_run": True})["preview"], as_json=as_json)
    if options.dry_run:
        if as_json:
            print_json(plan)
        print_to_stderr("Dry run. Nothing was changed.")
        return 0
    # The file itself counts as the confirmation.
    body |= {"confirm": plan["confirm"] or "", "expected_messages": options.expected_messages}
    start = partial(client.post, f"{plan_path}/apply", body)
    password_count = sum(change["new_password"] for change in plan["changes"])
    if password_count and not (as_json and options.passwords == "-"):
        start = partial(_save_passwords, start, options.passwords, password_count)
    plan = _wait_for_plan_and_print_it(client, plan_path, start(), as_json=as_json)
    check = plan["connection_check"]
    may_keep_access = check and (check["error"] or (options.close_connections and check["still_open"] != []))
    return int(plan["state"] != "applied" or bool(may_keep_access))


def _print_preview(plan: Json, preview: Json, *, as_json: bool) -> None:
    print_change = print_to_stderr if as_json else print_line
    for change in plan["changes"]:
        print_change(change["description"])
    for warning in plan["warnings"]:
        print_to_stderr(f"{warning['severity'].capitalize()}: {warning['says']}")
    for note in preview["notes"]:
        print_to_stderr(note)
    if preview["losses"]:
        print_to_stderr(preview["summary"])


def _save_passwords(start: Callable[[], Json], name: str | None, count: int) -> Json:
    """Start a plan and save its passwords. Warren returns them only once, so the file is created and filled first."""
    if not name or name == "-":
        raise CliError("Nothing was changed. Name a new file for the generated passwords: --passwords FILE.")
    passwords = None
    try:
        with open(name, "x", encoding="utf-8", opener=partial(os.open, mode=0o600)) as file:
            try:
                file.write(" " * _BYTES_PER_PASSWORD * count)
                file.flush()
                file.seek(0)
                plan = start()
                passwords = plan["passwords"]
                file.write(f"{json.dumps(passwords, indent=2)}\n")
                file.truncate()
            finally:
                if not passwords:
                    Path(name).unlink()
    except OSError as error:
        outcome = "Set new passwords for the plan's users." if passwords else "Nothing was changed."
        raise CliError(f"Can't write the passwords to {name}: {error.strerror}. {outcome}") from error
    return plan | {"passwords": None}


def _wait_for_plan_and_print_it(client: Client, plan_path: str, plan: Json, *, as_json: bool) -> Json:
    passwords = plan["passwords"]
    updates = client.poll_job_status(plan_path)
    try:
        while plan["state"] == "applying":
            plan = next(updates)
    finally:
        if as_json:
            # Warren returns new passwords only once, so print them even if waiting fails.
            print_json(plan | {"passwords": passwords})
    for change in plan["changes"]:
        if change["outcome"] == "failed":
            print_to_stderr(f"Failed: {change['description']}. {change['sentence']}")
    print_to_stderr(plan["sentence"] if as_json else f"Plan {plan['id']}: {plan['sentence']}")
    return plan
