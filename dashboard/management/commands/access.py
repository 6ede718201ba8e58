"""`warren access`. Only the offline check of a file is implemented here. It doesn't use the database."""

from argparse import Namespace
from collections.abc import Iterable, Iterator

import msgspec

from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.file_findings import check_definitions_file
from brokers.access.files.read import LARGEST, PermissionFile, read_permission_file
from brokers.access.live import LiveAccess
from brokers.core.text_encoding import FileError
from brokers.rabbitmq.permissions.model import build_access_index
from brokers.rabbitmq.permissions.question import parse_access_question
from dashboard.access.queries.permission_check import decide_access_with_external_auth
from dashboard.integrations.cli.access import run_check
from dashboard.integrations.cli.output import CliError, Json, print_to_stderr, read_file
from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    def run(self, options: Namespace) -> int:
        if options.broker is not None:
            return super().run(options)
        file = _read_definitions(options.definitions, options.verb)
        if file.note:
            print_to_stderr(file.note)
        return run_check(_FilePermissions(file, options), options)


class _FilePermissions:
    def __init__(self, file: PermissionFile, options: Namespace) -> None:
        self._file = file
        self._access = build_access_index(file.definitions, options.rabbitmq, options.erlang)

    def check_permissions(self, questions: Iterable[Json]) -> Iterator[tuple[Json, Json]]:
        for fields in questions:
            question = parse_access_question(fields)
            answer = self._file.qualify(question, decide_access_with_external_auth(self._access, question, ()))
            yield fields, {"allowed": answer.allowed, "why": " ".join(answer.why)}

    def list_findings(self) -> list[Json]:
        index = PermissionIndex(self._access)
        findings = LiveAccess().add_findings(merge_usage_findings(index, compute_all_security_findings(index)))
        return [msgspec.to_builtins(finding) for finding in (*findings, *check_definitions_file(self._file))]


def _read_definitions(path: str, verb: str) -> PermissionFile:
    try:
        file = read_permission_file(read_file(path, LARGEST + 1))
    except FileError as error:
        raise CliError(f"{path}: {error}") from error
    if verb != "findings" and file.has_unnamed_entries:
        raise CliError(f"{path}: The file doesn't name every user and vhost. Use the output of GET /api/permissions.")
    return file
