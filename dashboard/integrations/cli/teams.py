"""Implements the `warren teams` command. The API parses the file."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import read_file, write_file
from dashboard.integrations.cli.yaml_files import apply_file, print_file_changes


def run(client: Client, options: Namespace) -> int:
    if options.verb == "export":
        write_file(options.file, client.get_text("/team-file", "text/yaml"))
    else:
        file = read_file(options.file)
        summary = apply_file(client, "/team-file", file, dry_run=options.dry_run, prune=options.prune)
        print_file_changes(summary, prune=options.prune)
    return 0
