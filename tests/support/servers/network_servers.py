"""Runs Debian's syslog-ng, rsyslog, tinyproxy and slapd on loopback. They are unpacked, as the first two conflict."""

import os
import platform
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from tests.support.installs import debian
from tests.support.installs.downloads import UnavailableError, install_once, skip_unavailable
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import free_port

_PACKAGES = "syslog-ng-core rsyslog rsyslog-gnutls rsyslog-openssl tinyproxy-bin slapd"


@dataclass(frozen=True)
class Server:
    port: int
    process: psutil.Popen
    folder: Path

    @property
    def log(self) -> str:
        return (self.folder / "server.log").read_text(errors="replace")


def _install() -> Path:
    suite = platform.freedesktop_os_release().get("VERSION_CODENAME", "stable")
    name = "-".join((suite, *_PACKAGES.split()))
    try:
        return install_once(name, lambda folder: debian.unpack(suite, _PACKAGES, folder, with_libraries=True))
    except UnavailableError as error:
        skip_unavailable(str(error))


@contextmanager
def _run(folder: Path, port: int, config: str, program: str, *flags: str) -> Iterator[Server]:
    root = _install()
    (folder / "server.conf").write_text(config)
    libraries = ":".join(map(str, [*root.glob("usr/lib/*"), *root.glob("lib/*")]))
    with (folder / "server.log").open("w") as log:
        process = psutil.Popen(
            [root / program, *flags],
            cwd=folder,
            env={**os.environ, "LD_LIBRARY_PATH": libraries},
            stdout=log,
            stderr=subprocess.STDOUT,
        )
    server = Server(port, process, folder)
    try:
        # A test connection would count toward the server's connection limit.
        wait_until(
            lambda: process.poll() is not None or any(one.status == "LISTEN" for one in process.net_connections()),
            30,
            f"{program} listens",
        )
        assert process.poll() is None, server.log
        yield server
    finally:
        if process.poll() is None:
            process.kill()
        process.wait()


@contextmanager
def syslog_ng(folder: Path, driver: str, options: str = "") -> Iterator[Server]:
    """Write the messages of a `syslog` or `network` source to received.log."""
    port, modules = free_port(), next(_install().rglob("libafsocket.so")).parent
    config = (
        f"@version: current\nlog {{ source {{ {driver}(ip(127.0.0.1) port({port}) {options}); }};"
        f' destination {{ file("{folder}/received.log"); }}; }};'
    )
    files = (f"--{name}={folder}/{name}" for name in ("persist-file", "pidfile"))
    flags = ("-Fe", "--no-caps", f"--module-path={modules}", f"--cfgfile={folder}/server.conf", "--control=./ctl")
    with _run(folder, port, config, "usr/sbin/syslog-ng", *flags, *files) as server:
        yield server


@contextmanager
def rsyslog(folder: Path, imtcp_options: str = "", global_options: str = "") -> Iterator[Server]:
    """Write the messages of an imtcp input to received.log."""
    port, modules = free_port(), next(_install().rglob("imtcp.so")).parent
    config = (
        f'global(workDirectory="{folder}" {global_options})\nmodule(load="imtcp" {imtcp_options})\n'
        f'input(type="imtcp" address="127.0.0.1" port="{port}")\n*.* {folder}/received.log\n'
    )
    flags = ("-n", "-iNONE", f"-M{modules}", f"-f{folder}/server.conf")
    # Without this option, rsyslog reports its own errors to the machine's syslog.
    config = f'global(processInternalMessages="on")\n{config}'
    with _run(folder, port, config, "usr/sbin/rsyslogd", *flags) as server:
        yield server


@contextmanager
def tinyproxy(folder: Path, *lines: str) -> Iterator[Server]:
    """Run an HTTP proxy that logs each request, and refuses every destination but this machine."""
    port = free_port()
    (folder / "allowed").write_text("^127\\.0\\.0\\.1$\n^localhost$\n")
    config = (f"Port {port}", "Listen 127.0.0.1", "Timeout 30", 'Filter "allowed"', "FilterDefaultDeny Yes", *lines, "")
    with _run(folder, port, "\n".join(config), "usr/bin/tinyproxy", "-d", "-c", "server.conf") as server:
        yield server


@contextmanager
def slapd(folder: Path, passwords: dict[str, str]) -> Iterator[Server]:
    """Run an LDAP server at which each user can bind as `cn=USER,o=shop`."""
    port, schema = free_port(), next(_install().rglob("core.schema"))
    config = f"include {schema}\n" + "".join(
        f"database ldif\ndirectory {folder}\nsuffix cn={user},o=shop\nrootdn cn={user},o=shop\nrootpw {password}\n"
        for user, password in passwords.items()
    )
    flags = ("-d", "stats", "-f", "server.conf", "-h", f"ldap://127.0.0.1:{port}")
    with _run(folder, port, config, "usr/sbin/slapd", *flags) as server:
        yield server
