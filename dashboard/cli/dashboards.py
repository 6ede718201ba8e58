"""Runs `warren dashboards` against a remote Warren. The file is parsed on the server."""

from __future__ import annotations

from argparse import Namespace

from dashboard.cli.client import Client
from dashboard.cli.output import print_line, read_file, write_file
from dashboard.cli.reports import describe_changes_from_file


def run(client: Client, options: Namespace) -> int:
    if options.verb == "export":
        write_file(options.file, client.get_text("/dashboard-file", "text/yaml", private=options.private))
        return 0
    flags = {name: getattr(options, name) for name in ("dry_run", "prune", "private")}
    summary = client.post("/dashboard-file/apply", read_file(options.file), **flags)
    for line in describe_changes_from_file(summary, prune=options.prune):
        print_line(line)
    return 0
