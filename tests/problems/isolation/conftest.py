import pytest

from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import courier
from tests.alerts.receivers import http_receiver
from tests.problems.isolation.scene import Scene
from tests.support.waiting import scale_timeout


@pytest.fixture
def receiver(settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    with http_receiver() as running:
        yield running


@pytest.fixture
def scene(clock, hang, receiver, monkeypatch):
    scene = Scene(clock, hang, receiver, monkeypatch)
    yield scene
    scene.repair()
    courier.join(scale_timeout(60))
