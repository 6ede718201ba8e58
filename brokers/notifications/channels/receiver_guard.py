"""Applies the address guard to direct connections, and to requests through the outbound proxy."""

from dataclasses import dataclass
from urllib.parse import urlsplit

from django.conf import settings

from brokers.core.outbound_proxy.config import TRUSTED_DOMAINS, OutboundProxy, is_ip_address
from brokers.notifications.channels.address_guard import explain_why_address_is_blocked
from brokers.notifications.channels.base import DeliveryError
from brokers.rabbitmq.http.deadline_sockets import Address


@dataclass(frozen=True, slots=True)
class ReceiverGuard:
    """Raises DeliveryError for a receiver that isn't allowed. `is_from_settings` means that no member chose its URL."""

    is_from_settings: bool = False

    def select_addresses(self, host: str, addresses: list[Address]) -> list[Address]:
        ips = [str(address[0]) for _, address in addresses]
        refusals = [explain_why_address_is_blocked(ip, settings.WARREN_NOTIFY_NETWORKS, ips) for ip in ips]
        allowed = [address for address, why in zip(addresses, refusals, strict=True) if not why]
        if not allowed:
            reason = next(iter(refusals), "the hostname does not resolve.")
            raise DeliveryError(f"Nothing was sent to {host}: {reason}")
        return allowed

    def check_proxied_url(self, url: str, addresses: list[str], proxy: OutboundProxy) -> None:
        parts = urlsplit(url)
        host = parts.hostname or ""
        for address in addresses:
            if reason := explain_why_address_is_blocked(address, settings.WARREN_NOTIFY_NETWORKS, addresses):
                raise DeliveryError(f"Nothing was sent to {host}: {reason}")
        if self.is_from_settings or host in proxy.trusted_domains:
            return
        # The proxy could get a different DNS response, but an internal service has no certificate for the name.
        if not addresses or not (parts.scheme == "https" or is_ip_address(host)):
            reason = "the URL doesn't use HTTPS" if addresses else "Warren can't resolve the name"
            setting = f"{TRUSTED_DOMAINS}={proxy.trusted_domains.format_with(host)}"
            raise DeliveryError(
                f"Nothing was sent to {host}: the proxy could connect to a private address, because {reason}. "
                f"To allow this host, set {setting} and restart Warren."
            )
