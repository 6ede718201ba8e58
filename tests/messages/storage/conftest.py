from collections.abc import Callable

import pytest

from brokers.core import clock
from brokers.messages.store import upkeep
from brokers.registry.models import Broker
from tests.support.builders import make_broker


@pytest.fixture
def shop(transactional_db, monkeypatch) -> Broker:
    monkeypatch.setattr(upkeep, "_PAUSE_S", 0)
    return make_broker("shop")


@pytest.fixture
def set_day(monkeypatch) -> Callable[[float], None]:
    start_ms = clock.now_ms()
    return lambda day: monkeypatch.setattr(clock, "now_ms", lambda: start_ms + int(day * clock.DAY_MS))
