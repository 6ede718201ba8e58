"""The flow that exports or applies a YAML file, for `warren rules`, `warren teams` and `warren dashboards`."""

from argparse import Namespace
from typing import NamedTuple, Protocol

from dashboard.integrations.cli.conversion_report import describe_conversions
from dashboard.integrations.cli.output import CliError, Json, print_json, print_line, read_file, write_file
from dashboard.integrations.cli.reports import convert_rules_to_json, describe_changes_from_file


class FileChanges(NamedTuple):
    """A file's changes in the REST API's format. `error` is the reason why they can't be saved, if there is one."""

    summary: Json
    error: str = ""


class FileTransport(Protocol):
    def export_file(self, options: Namespace, /) -> str: ...

    def apply_file(self, data: bytes, options: Namespace) -> FileChanges: ...


def export_or_apply_file(transport: FileTransport, options: Namespace) -> int:
    as_json = getattr(options, "json", False)  # only `rules` has --json
    if options.verb == "export":
        text = transport.export_file(options)
        write_file(options.file, convert_rules_to_json(text) if as_json else text)
        return 0
    summary, error = transport.apply_file(read_file(options.file), options)
    if as_json:
        print_json(summary)
    else:
        # Only rules have conversions.
        conversions = describe_conversions(summary.get("conversions", ()))
        for line in (*conversions, *describe_changes_from_file(summary, prune=options.prune)):
            print_line(line)
    if error:
        raise CliError(error)
    return 0
