"""Startup checks: the data folder must be writable and not in use, and the port must be free."""

import fcntl
import json
import os
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from django.conf import settings
from django.db import DatabaseError

from dashboard.install.supervisor.portability import does_process_exist

STORAGE_REMEDY = (
    "Check free disk space and write permissions. To use another folder or database, set WARREN_DATA_DIR or "
    "WARREN_DATABASE_URL."
)

_STOP_OR_MOVE = "Stop it with Ctrl-C, or set WARREN_DATA_DIR to another folder and WARREN_PORT to another port."


class CannotStartError(Exception):
    """Warren can't start. The message is shown to the user."""


def lock_data_folder(data_dir: Path, remedy: str = _STOP_OR_MOVE) -> int:
    """Lock the data folder, and return the lock's file descriptor.

    The descriptor stays open across `exec`, and the lock is held until every process has closed it. Raises
    CannotStartError if another `warren up` already holds the lock.
    """
    data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(data_dir / "up.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        raise CannotStartError(
            f"Warren is already running on {data_dir}{_describe_running_process(data_dir)}. {remedy}"
        ) from None
    os.set_inheritable(descriptor, True)
    return descriptor


def require_available_port(host: str, port: int) -> None:
    """Raise CannotStartError if Warren can't listen on `host:port`."""
    try:
        address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
        with socket.socket(address[0], address[1]) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(address[4])
    except (OSError, OverflowError) as error:
        why = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise CannotStartError(
            f"Warren cannot listen on {host}:{port}: {why}. Choose another port or host with WARREN_PORT or "
            f"WARREN_HOST, for example WARREN_PORT={_suggest_port(port)}."
        ) from error


@contextmanager
def convert_storage_errors_to_start_errors() -> Iterator[None]:
    try:
        yield
    except DatabaseError as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        raise CannotStartError(
            f"Warren cannot use {describe_database_settings(settings.DATABASES['default'])}: {lines[0]}.\n"
            f"{STORAGE_REMEDY}"
        ) from error
    except OSError as error:
        why = f"{error.strerror or error} ({error.filename})" if error.filename else str(error.strerror or error)
        raise CannotStartError(
            f"Warren cannot use its data folder {settings.WARREN_DATA_DIR}: {why}.\n{STORAGE_REMEDY}"
        ) from error


def describe_database_settings(database: Mapping[str, Any]) -> str:
    """Return a description of a database from its Django settings, without the password."""
    if database["ENGINE"].endswith("sqlite3"):
        return f"the database file {database['NAME']}"
    return f"the database {database['NAME']} on {database.get('HOST') or 'this machine'} (WARREN_DATABASE_URL)"


def get_url_of_running_instance(data_dir: Path) -> str:
    """Return the URL of the Warren instance that `warren up` is running with this data folder, or "" if none is."""
    status = _read_status(data_dir)
    return str(status["address"]) if status and does_process_exist(status["pid"]) else ""


def _describe_running_process(data_dir: Path) -> str:
    status = _read_status(data_dir)
    return f" (process {status['pid']}, {status['address']})" if status else ""


def _read_status(data_dir: Path) -> dict[str, Any]:
    """Return the process ID and URL from the status file written by `warren up`, or {} if it can't be read."""
    try:
        status = json.loads((data_dir / "up.json").read_text())
        return {"pid": int(status["pid"]), "address": status["address"]}
    except OSError, ValueError, KeyError, TypeError:
        return {}


def _suggest_port(port: int) -> int:
    return port + 1 if 0 < port < 65535 else 8000
