"""A version of Kombu's filesystem transport for Celery that writes messages atomically.

The original transport writes directly to the message's final file. If a worker reads that file before the write
finishes, or if the disk was full, the worker gets an empty message and exits. This version writes to a temporary file
and then renames it. It also skips unreadable messages. `_put` and `_get` are the methods that Kombu's `AbstractChannel`
documents for transports to implement.
"""

import os
import threading
import time
import uuid
from contextlib import suppress
from pathlib import Path
from queue import Empty
from typing import Any

from celery.signals import worker_shutting_down
from kombu.exceptions import ChannelError
from kombu.transport import filesystem
from kombu.utils.json import dumps, loads

from brokers.core import clock

_stopping = threading.Event()


@worker_shutting_down.connect
def _stop_waiting(**_: object) -> None:
    """Otherwise, an idle worker waits for up to four more seconds, and is killed before it has cleaned up."""
    _stopping.set()


class Channel(filesystem.Channel):
    """A Kombu channel that stores each message in its own file. The file names sort in the order of sending."""

    def _put(self, queue: str, payload: dict[str, Any], **_kwargs: Any) -> None:  # type: ignore[override]
        name = f"{time.monotonic_ns():020d}_{uuid.uuid4()}.{queue}.msg"
        aside = Path(self.data_folder_out) / f".{name}.new"
        try:
            aside.write_text(dumps(payload))
            aside.rename(Path(self.data_folder_out) / name)
        except OSError as error:
            with suppress(OSError):
                aside.unlink()
            raise ChannelError(f"No message can be left in {self.data_folder_out}: {error.strerror}") from error

    def _get(self, queue: str, timeout: float | None = None) -> Any:  # noqa: ARG002 - as kombu declares it
        folder, end = self.data_folder_in, f".{queue}.msg"
        for name in sorted(name for name in _list_files(folder) if name.endswith(end) and name[0] != "."):
            taken = Path(folder, f".{name}.taken")
            try:
                Path(folder, name).rename(taken)
                content = taken.read_text()
                taken.unlink()
            except OSError:
                # Another worker took the message first.
                continue
            with suppress(ValueError):
                return loads(content)
        raise Empty


class Transport(filesystem.Transport):
    """Kombu's filesystem transport with atomic writes."""

    Channel = Channel

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:  # type: ignore[override]
        """Wait while the folder is empty. In Kombu's own loop, each check costs several times as much."""
        client: Any = self.client
        folder, began = client.transport_options["data_folder_in"], clock.monotonic()
        while timeout and clock.monotonic() - began < timeout and not _list_files(folder):
            if _stopping.is_set():
                raise TimeoutError
            clock.sleep(self.polling_interval or 0.1)
        super().drain_events(connection, timeout and max(0, timeout - (clock.monotonic() - began)))


def _list_files(folder: str) -> list[str]:
    """A worker checks ten times a second and usually finds nothing. `Path.glob` would be ten times slower."""
    try:
        return os.listdir(folder)  # noqa: PTH208
    except OSError:
        return []
