"""Runs `warren dashboards` against a remote Warren. The file is parsed on the server."""

from argparse import Namespace
from dataclasses import dataclass

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.yaml_files import FileChanges, export_or_apply_file


def run(client: Client, options: Namespace) -> int:
    return export_or_apply_file(_RemoteTransport(client), options)


@dataclass(frozen=True, slots=True)
class _RemoteTransport:
    client: Client

    def export_file(self, options: Namespace) -> str:
        return self.client.get_text("/dashboard-file", "text/yaml", private=options.private)

    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        flags = {name: getattr(options, name) for name in ("dry_run", "prune", "private")}
        return FileChanges(self.client.post("/dashboard-file/apply", data, **flags))
