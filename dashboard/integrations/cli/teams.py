"""Runs `warren teams` against a remote Warren. The teams file is parsed on the server."""

from argparse import Namespace
from dataclasses import dataclass

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.yaml_files import FileChanges, export_or_apply_file


def run(client: Client, options: Namespace) -> int:
    return export_or_apply_file(_RemoteTransport(client), options)


@dataclass(frozen=True, slots=True)
class _RemoteTransport:
    client: Client

    def export_file(self, _options: Namespace) -> str:
        return self.client.get_text("/team-file", "text/yaml")

    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        return FileChanges(self.client.post("/team-file/apply", data, dry_run=options.dry_run, prune=options.prune))
