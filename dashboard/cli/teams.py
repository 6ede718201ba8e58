"""Runs `warren teams` against a remote Warren. The teams file is parsed on the server."""

from __future__ import annotations

from argparse import Namespace

from dashboard.cli.client import Client
from dashboard.cli.output import print_line, read_file, write_file
from dashboard.cli.reports import describe_changes_from_file


def run(client: Client, options: Namespace) -> int:
    if options.verb == "export":
        write_file(options.file, client.get_text("/team-file", "text/yaml"))
        return 0
    summary = client.post("/team-file/apply", read_file(options.file), dry_run=options.dry_run, prune=options.prune)
    for line in describe_changes_from_file(summary, prune=options.prune):
        print_line(line)
    return 0
