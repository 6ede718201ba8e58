"""Builds the links to favorites and saved views for the sidebar and the command palette."""

from brokers.core.text.formats import format_display_name
from brokers.core.text.queue_links import build_exchange_url, build_queue_url
from dashboard.accounts.models import Pin
from dashboard.core.config.base_path import BASE_PATH


def get_pin_url(pin: Pin) -> str:
    if pin.kind == Pin.Kind.VIEW or pin.broker_id is None:
        return BASE_PATH + pin.path
    return (build_queue_url if pin.kind == Pin.Kind.QUEUE else build_exchange_url)(pin.broker_id, pin.vhost, pin.name)


def get_pin_label(pin: Pin) -> str:
    return format_display_name(pin.name) if pin.name else "(AMQP default)"
