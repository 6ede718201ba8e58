"""A pytest plugin that lets all mutants share one broker. Each gets a clean database."""

from collections.abc import Generator
from pathlib import Path

import pytest
from django.db import connection

from tests.support.rabbitmq.brokers import RUN_DIR


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop() -> Generator[None, object, object]:
    # SQLite would apply the previous mutant's write-ahead log to the new database.
    for suffix in ("", "-wal", "-shm"):
        Path(connection.settings_dict["TEST"]["NAME"] + suffix).unlink(missing_ok=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(RUN_DIR, str(Path("run").resolve()))
        return (yield)
