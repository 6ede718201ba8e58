"""Isolates a benchmark with its own folder, environment and brokers."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import django

from tests.support.rabbitmq.brokers import RUN_DIR, stop_session_brokers


@contextmanager
def working_folder(prefix: str) -> Iterator[Path]:
    """Yield a temporary folder. Brokers started inside the block use it, and are stopped on exit."""
    with tempfile.TemporaryDirectory(prefix=prefix) as name:
        folder = Path(name)
        folder.joinpath("pid").write_text(str(os.getpid()))
        os.environ[RUN_DIR] = name
        try:
            yield folder
        finally:
            stop_session_brokers(folder)


def set_up_django(folder: Path, log_level: str, settings: dict[str, str] | None = None) -> None:
    """Set up Django with its data under `folder`, ignoring any existing Warren settings."""
    for name in [name for name in os.environ if name.startswith("WARREN_") and not name.startswith("WARREN_TEST_")]:
        del os.environ[name]
    data = folder / "data"
    data.mkdir(parents=True, exist_ok=True)
    os.environ |= {
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(data),
        "WARREN_LOG_LEVEL": log_level,
        **(settings or {}),
    }
    django.setup()
