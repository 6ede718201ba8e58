"""Installs programs from conda-forge with micromamba."""

import os
from pathlib import Path

from tests.support.installs.downloads import install_once, run_installer


def install(name: str, *packages: str) -> Path:
    """Return the prefix of the environment `name`, and create it if necessary. Raises UnavailableError."""
    options = ("--quiet", "--yes", "--override-channels", "--channel", "conda-forge")
    return install_once(
        f"conda/{name}", lambda prefix: run_installer("micromamba", "create", "--prefix", prefix, *options, *packages)
    )


def build_search_path(prefix: Path) -> str:
    """Return a PATH that prefers the environment's programs."""
    return f"{prefix / 'bin'}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
