import pytest

from brokers.detection.detectors import unroutable
from tests.problems.expected.shop import MANAGEMENT, Shop


@pytest.fixture
def shop(db, clock, monkeypatch) -> Shop:
    monkeypatch.setattr(unroutable, "get_api", lambda _: MANAGEMENT)
    return Shop(clock)
