"""Implements the `warren dashboards` command. The API parses the file."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import read_file, write_file
from dashboard.integrations.cli.yaml_files import apply_file, print_file_changes


def run(client: Client, options: Namespace) -> int:
    if options.verb == "export":
        write_file(options.file, client.get_text("/dashboard-file", "text/yaml", private=options.private))
    else:
        flags = {name: getattr(options, name) for name in ("dry_run", "prune", "private")}
        summary = apply_file(client, "/dashboard-file", read_file(options.file), **flags)
        print_file_changes(summary, prune=options.prune)
    return 0
