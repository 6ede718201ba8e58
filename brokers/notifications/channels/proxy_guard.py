"""Applies the address guard to requests that go through the outbound proxy, which resolves host names itself."""

from __future__ import annotations

from urllib.parse import urlsplit

from django.conf import settings

from brokers.core.outbound_proxy.config import TRUSTED_DOMAINS, OutboundProxy, is_ip_address
from brokers.notifications.channels.address_guard import explain_why_address_is_blocked
from brokers.notifications.channels.base import DeliveryError
from brokers.rabbitmq.http.deadline_sockets import is_cloud_metadata_address, try_resolve_host


def check_proxied_url(url: str, proxy: OutboundProxy, *, is_from_settings: bool) -> None:
    """Raise DeliveryError unless the proxy may be sent to this URL."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    addresses = try_resolve_host(host)
    # The proxy may choose any of the addresses.
    for address in addresses:
        if is_cloud_metadata_address(address):
            raise DeliveryError(f"Nothing was sent to {host}: {address} is a cloud metadata service.", refused=True)
        if reason := explain_why_address_is_blocked(address, settings.WARREN_NOTIFY_NETWORKS, addresses):
            raise DeliveryError(f"Nothing was sent to {host}: {reason}", refused=True)
    if is_from_settings or host in proxy.trusted_domains:
        return
    # The proxy could get a different DNS response, but an internal service has no certificate for the name.
    if not addresses or not (parts.scheme == "https" or is_ip_address(host)):
        reason = "the URL doesn't use HTTPS" if addresses else "Warren can't resolve the name"
        raise DeliveryError(
            f"Nothing was sent to {host}: the proxy could connect to a private address, because {reason}. "
            f"To allow this host, set {TRUSTED_DOMAINS}={proxy.trusted_domains.format_with(host)} and restart Warren.",
            refused=bool(addresses),
        )
