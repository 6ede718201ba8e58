"""A Hatch build hook that builds the manual into the wheel."""

import subprocess
import sys
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ManualHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:  # noqa: ARG002
        self._site = TemporaryDirectory()
        command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", self._site.name]
        subprocess.run(command, cwd=self.root, check=True)  # noqa: S603
        build_data["force_include"][self._site.name] = "dashboard/files/site"

    def finalize(self, *_: object) -> None:
        self._site.cleanup()
