import pytest

from brokers.notifications.channels.address_guard import parse_networks
from tests.alerts.receivers import http_receiver


@pytest.fixture
def receiver(settings):
    settings.WARREN_REMIND_HOURS = 0
    settings.PUBLIC_URL = "https://warren.example.org"
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as found:
        yield found
