"""Unpacks a package from any Debian release. It needs no root, and leaves the machine's own packages alone."""

import os
import platform
import re
import tempfile
from pathlib import Path

from tests.support.installs.downloads import UnavailableError, run_installer

_KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")


def unpack(suite: str, packages: str, target: Path, *, with_libraries: bool = False) -> None:
    """Download the space-separated packages, and unpack them into `target`. Raises UnavailableError."""
    if not _KEYRING.exists():
        raise UnavailableError("The package debian-archive-keyring is not installed.")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "lists" / "partial").mkdir(parents=True)
        (folder / "sources.list").write_text(f"deb [signed-by={_KEYRING}] {_find_mirror()} {suite} main\n")
        settings = {
            "Dir::Etc::SourceList": folder / "sources.list",
            "Dir::Etc::SourceParts": "-",
            "Dir::State::Lists": folder / "lists",
            "Dir::State::Status": os.devnull,
            "Dir::Cache": folder,
            "Acquire::Languages": "none",
            "APT::Update::Error-Mode": "any",
        }
        options = [f"--option={key}={value}" for key, value in settings.items()]
        run_installer("apt-get", *options, "update")
        names = set(packages.split())
        if with_libraries:
            # One plan per package, because the packages may conflict.
            simulate = ("apt-get", *options, "install", "--simulate", "--no-install-recommends")
            plans = "".join(run_installer(*simulate, name) for name in names)
            installed = run_installer("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package}\n")
            libraries = set(re.findall(r"(?m)^Inst (lib\S+)", plans))
            names |= libraries - set(re.findall(r"(?m)^installed (\S+)", installed))
        run_installer("apt-get", *options, "download", *names, cwd=folder)
        for file in folder.glob("*.deb"):
            run_installer("dpkg-deb", "--extract", file, target)


def _find_mirror() -> str:
    if mirror := os.environ.get("WARREN_TEST_DEBIAN_MIRROR"):
        return mirror
    system = platform.freedesktop_os_release()
    if system["ID"] == "debian":
        # This reads only apt's configuration, so it also works before the first `apt-get update`.
        query = ("--no-release-info", "--format", "$(REPO_URI)", f"Release: {system.get('VERSION_CODENAME')}")
        mirrors = run_installer("apt-get", "indextargets", *query, "Component: main").split()
        if mirror := min(mirrors, key=lambda url: not url.endswith("/debian/"), default=None):
            return mirror
    raise UnavailableError("apt has no Debian mirror. Set WARREN_TEST_DEBIAN_MIRROR to the URL of one.")
