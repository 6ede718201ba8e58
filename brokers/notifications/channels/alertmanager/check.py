"""Checks whether every Alertmanager instance is reachable."""

from concurrent.futures import ThreadPoolExecutor

from brokers.notifications.channels.alertmanager.settings import Alertmanager
from brokers.notifications.channels.connection_check import check_url


def check_alertmanager(settings: Alertmanager) -> None:
    """Raise the DeliveryError of the first instance that fails."""
    with ThreadPoolExecutor(len(settings.urls)) as pool:
        list(pool.map(lambda url: check_url(url, settings.ca_pem), settings.urls))
