"""Runs `warren access` against a remote Warren."""

from __future__ import annotations

from argparse import Namespace
from itertools import islice
from typing import Final

from dashboard.integrations.cli.access_io import (
    DECISION_STATUS,
    ERROR_STATUS,
    FINDING_FIELDS,
    QuestionReader,
    describe_closing,
    format_decision,
    format_finding,
    get_apply_status,
    reaches_severity,
    read_plan_file,
    read_question,
)
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_json, print_line, print_to_stderr

_BATCH_SIZE: Final = 500


def run(client: Client, options: Namespace) -> int:
    if options.broker is None:
        raise CliError("--definitions checks a file on this machine. Remove --url, --token and --ca-file.")
    path = f"/brokers/{client.find_broker_id(options.broker)}/access"
    if options.verb == "may":
        [answer] = _print_decisions(client, path, [read_question(vars(options))])
        return DECISION_STATUS[answer["allowed"]]
    if options.verb == "ask":
        reader = QuestionReader(print_to_stderr)
        questions = iter(reader)
        while batch := list(islice(questions, _BATCH_SIZE)):
            _print_decisions(client, path, batch)
        return ERROR_STATUS if reader.has_errors else 0
    return (_print_findings if options.verb == "findings" else _apply_edits)(client, path, options)


def _print_decisions(client: Client, path: str, questions: list[Json]) -> list[Json]:
    answers: list[Json] = client.post(f"{path}/ask", {"questions": questions})["answers"]
    for fields, answer in zip(questions, answers, strict=True):
        print_line(format_decision(fields, allowed=answer["allowed"], why=answer["why"]))
    return answers


def _print_findings(client: Client, path: str, options: Namespace) -> int:
    findings = client.get_all_pages(f"{path}/findings")
    for finding in findings:
        fields = {name: finding.get(name) or ([] if name == "names" else "") for name in FINDING_FIELDS}
        print_line(format_finding(fields, as_json=options.json))
    if not findings:
        print_to_stderr("No findings.")
    return int(reaches_severity((finding["severity"] for finding in findings), options.fail_on))


def _apply_edits(client: Client, path: str, options: Namespace) -> int:
    document = read_plan_file(options.plan)
    plan = client.post(f"{path}/plans", document if isinstance(document, dict) else {"edits": document})
    plan_path = f"{path}/plans/{plan['id']}"
    for warning in plan["warnings"]:
        print_to_stderr(f"{warning['severity'].capitalize()}: {warning['says']}")
    # An older Warren rejects the field.
    closing = {"close_connections": True} if options.close_connections else {}
    preview = client.post(f"{plan_path}/apply", {"dry_run": True, **closing})["preview"]
    for line in describe_closing(preview["notes"], preview["losses"]) if closing else ():
        print_to_stderr(line)
    if preview["losses"]:
        print_to_stderr(preview["summary"])
    if options.dry_run:
        print_json(plan)
        return 0
    # As on Warren's machine, the file itself counts as the confirmation.
    consent = {"confirm": plan["confirm"] or "", "expected_messages": options.expected_messages}
    plan = client.post(f"{plan_path}/apply", consent | closing)
    passwords, statuses = plan["passwords"], client.poll_job_status(plan_path)
    try:
        while plan["state"] == "applying":
            plan = next(statuses)
    finally:
        # Warren returns new passwords only once, so print them even if waiting fails.
        print_json(plan | {"passwords": passwords})
    print_to_stderr(plan["sentence"])
    return get_apply_status(plan, close_connections=options.close_connections)
