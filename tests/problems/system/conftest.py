from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from brokers.notifications.channels.address_guard import parse_networks
from brokers.polling import disk
from tests.alerts.receivers import http_receiver
from tests.problems.system.support import Installation


@pytest.fixture
def warren(db: None, clock: Any, settings: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Installation]:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    monkeypatch.setattr(disk, "_measure_disk_space", lambda: disk.DiskSpace("/data", 2**40))
    disk.clear_disk_space_cache()
    with ExitStack() as stack:
        monitor = stack.enter_context(http_receiver())
        settings.WARREN_HEARTBEAT_URL = monitor.url
        yield Installation(clock, stack, monitor)
    disk.clear_disk_space_cache()
