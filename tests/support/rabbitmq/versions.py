"""Installs the RabbitMQ versions that Warren is tested on."""

import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dashboard.demo.local_rabbitmq import detect_server_version, find_rabbitmq_server_executable
from tests.support.installs import conda, debian
from tests.support.installs.downloads import UnavailableError, install_once

VERSIONS = ("3.10", "3.12", "3.13", "4.0", "4.1", "4.2", "4.3")
# The Debian release and Erlang version for what conda-forge lacks. Debian's package has no native code, so it runs on
# conda-forge's Erlang.
_FROM_DEBIAN = {"4.0": ("trixie", "27"), "4.3": ("forky", "29")}
_DEBIAN_SERVER = "usr/lib/rabbitmq/bin/rabbitmq-server"


@dataclass(frozen=True)
class Installation:
    """A rabbitmq-server, and a PATH that has its Erlang."""

    server: Path
    search_path: str

    @property
    def release(self) -> str:
        """The full version, such as `4.3.6`."""
        return detect_server_version(self.server)


def parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdigit())


def list_selected_versions() -> list[str]:
    """Return the versions in WARREN_TEST_RABBITMQ, oldest first."""
    return sorted(set(os.environ.get("WARREN_TEST_RABBITMQ", "").split()), key=parse_version)


def find_system_version() -> str | None:
    """Return the version of the machine's own rabbitmq-server, such as `3.10`."""
    server = find_rabbitmq_server_executable()
    return server and ".".join(detect_server_version(server).split(".")[:2])


def install_rabbitmq(version: str | None = None) -> Installation:
    """Return a version such as `3.13`, by default the machine's own. Raises UnavailableError."""
    if version in {None, find_system_version()}:
        if (server := find_rabbitmq_server_executable()) is None:
            raise UnavailableError("Install rabbitmq-server, or select a version with WARREN_TEST_RABBITMQ.")
        return Installation(server, os.environ.get("PATH", os.defpath))
    if version in _FROM_DEBIAN:
        suite, erlang = _FROM_DEBIAN[version]
        prefix = conda.install(f"erlang-{erlang}", f"erlang={erlang}")
        server = install_once(f"debian/{version}", partial(_unpack_from_debian, suite, version)) / _DEBIAN_SERVER
    else:
        prefix = conda.install(version, f"rabbitmq-server={version}")
        server = prefix / "lib/rabbitmq/sbin/rabbitmq-server"
    return Installation(server, conda.build_search_path(prefix))


def _unpack_from_debian(suite: str, version: str, folder: Path) -> None:
    debian.unpack(suite, "rabbitmq-server", folder)
    release = detect_server_version(folder / _DEBIAN_SERVER)
    if not release.startswith(f"{version}."):
        raise UnavailableError(f"Debian {suite} now has RabbitMQ {release}.")
