"""Implements the `warren access` command. Results go to stdout, and notes to stderr."""

import io
import json
import sys
from argparse import Namespace
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import batched
from typing import Any, Final, Protocol, cast

from brokers.core.text_encoding import FileError, parse_json, split_lines
from brokers.rabbitmq.permissions.question import OF_DECLARATIONS, QuestionError, parse_access_question
from dashboard.integrations.cli.access_apply import apply_file
from dashboard.integrations.cli.access_arguments import SEVERITIES
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.main import get_error_status
from dashboard.integrations.cli.output import CliError, Json, print_line, print_to_stderr

_BATCH_SIZE: Final = 500
_DECISION_STATUS: Final = {True: 0, False: 1, None: 2}
# These findings fail, or don't, at any level of --fail-on.
_FAILS: Final = {"unresolved": True, "matches_nothing": False}
_FINDING_TEXT_FIELDS: Final = ("code", "severity", "says", "user", "vhost", "permission", "expression", "fix")
_MAX_LINE_BYTES: Final = 1_000_000


def read_question(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the validated fields of `access may`. Raises CliError."""
    fields = {name: options[name] for name in ("user", "vhost", "operation")}
    for pair in options["arguments"]:
        name, equals, value = pair.partition("=")
        if not equals:
            raise CliError(f"Write {pair!r} as NAME=VALUE, such as queue={pair}.")
        fields[name if name in OF_DECLARATIONS else name.replace("-", "_")] = value
    try:
        parse_access_question(fields)
    except QuestionError as error:
        raise CliError(str(error)) from error
    return fields


class QuestionReader:
    """Yields the valid questions on standard input, and reports the other lines."""

    def __init__(self) -> None:
        self.has_errors = False

    def __iter__(self) -> Iterator[dict[str, Any]]:
        try:
            for number, line in split_lines(cast("io.BufferedReader", sys.stdin.buffer), _MAX_LINE_BYTES):
                try:
                    fields = parse_json(line, first_line=number)
                    parse_access_question(fields)
                except (QuestionError, FileError) as error:
                    self.has_errors = True
                    print_to_stderr(str(error) if isinstance(error, FileError) else f"Line {number}: {error}")
                else:
                    yield fields
        except FileError as error:
            raise CliError(str(error)) from error


class PermissionSource(Protocol):
    """The permissions of a broker, or of a file that is checked offline. Results have the REST API's field names."""

    def check_permissions(self, questions: Iterable[Json]) -> Iterator[tuple[Json, Json]]:
        """Yield each question with its answer, without reading all questions first."""

    def list_findings(self) -> list[Json]:
        """Return the findings that have not been accepted as risks."""


@dataclass(frozen=True, slots=True)
class _BrokerPermissions:
    client: Client
    path: str

    def check_permissions(self, questions: Iterable[Json]) -> Iterator[tuple[Json, Json]]:
        for batch in batched(questions, _BATCH_SIZE, strict=False):
            answers = self.client.post(f"{self.path}/ask", {"questions": batch})["answers"]
            yield from zip(batch, answers, strict=True)

    def list_findings(self) -> list[Json]:
        return self.client.get_all_pages(f"{self.path}/findings")


def run(client: Client, options: Namespace) -> int:
    if options.broker is None:
        raise CliError("--definitions checks a file on this machine. Remove --url, --token and --ca-file.")
    path = f"/brokers/{client.find_broker_id(options.broker)}/access"
    if options.verb == "export":
        sys.stdout.write(client.get_text(f"{path}/file", "text/yaml"))
        return 0
    if options.verb == "apply":
        return apply_file(client, path, options)
    return run_check(_BrokerPermissions(client, path), options)


def run_check(source: PermissionSource, options: Namespace) -> int:
    return {"may": _check_operation, "ask": _check_stdin, "findings": _print_findings}[options.verb](source, options)


def _check_operation(source: PermissionSource, options: Namespace) -> int:
    [(question, answer)] = source.check_permissions([read_question(vars(options))])
    _print_decision(question, answer)
    return _DECISION_STATUS[answer["allowed"]]


def _check_stdin(source: PermissionSource, _options: Namespace) -> int:
    questions = QuestionReader()
    for question, answer in source.check_permissions(questions):
        _print_decision(question, answer)
    return get_error_status("access") if questions.has_errors else 0


def _print_decision(question: Json, answer: Json) -> None:
    decision = question | {"allowed": answer["allowed"], "why": answer["why"]}
    print_line(json.dumps(decision, ensure_ascii=False))


def _print_findings(source: PermissionSource, options: Namespace) -> int:
    findings = source.list_findings()
    for finding in findings:
        print_line(_encode_finding(finding) if options.json else _describe_finding(finding))
    if not findings:
        print_to_stderr("No findings.")
    if options.fail_on is None:
        return 0
    failing = SEVERITIES[SEVERITIES.index(options.fail_on) :]
    return int(any(_FAILS.get(finding["code"], finding["severity"] in failing) for finding in findings))


def _encode_finding(finding: Json) -> str:
    fields: Json = {name: finding.get(name) or "" for name in _FINDING_TEXT_FIELDS}
    fields["names"] = finding.get("names") or []
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))


def _describe_finding(finding: Json) -> str:
    return f"{finding['severity'].capitalize()}: {finding['says']}"
