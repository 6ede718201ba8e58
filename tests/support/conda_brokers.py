"""A dedicated RabbitMQ node, for tests that need a specific version, configuration or plugin."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.brokers import TestBroker
from tests.support.downloads import UnavailableError
from tests.support.own_broker import OwnBroker


@contextmanager
def conda_broker(version: str, folder: Path, *, config: str = "", plugins: Sequence[str] = ()) -> Iterator[TestBroker]:
    """Run an OwnBroker, or skip the test if the version can't be installed.

    With `config`, the administrator must still be able to use a password.
    """
    node = OwnBroker(folder, version=version, config=f"cluster_name = warren-test\n{config}", plugins=plugins)
    try:
        broker = node.start()
    except UnavailableError as error:
        pytest.skip(f"RabbitMQ {version} is not available: {error}")
    try:
        yield broker
    finally:
        node.stop()
