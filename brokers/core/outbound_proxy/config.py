"""Parses the outbound proxy settings, and decides which URLs use the proxy."""

import re
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from urllib.parse import unquote_to_bytes, urlsplit

PROXY = "WARREN_OUTBOUND_PROXY"
NO_PROXY = "WARREN_OUTBOUND_NO_PROXY"
TRUSTED_DOMAINS = "WARREN_OUTBOUND_PROXY_DOMAINS"


@dataclass(frozen=True, slots=True)
class HostList:
    """Domains, which include their subdomains, and networks, which match only hosts given as IP addresses."""

    domains: tuple[str, ...]
    networks: tuple[IPv4Network | IPv6Network, ...]

    def __contains__(self, host: str) -> bool:
        if "*" in self.domains:
            return True
        if is_ip_address(host):
            return any(ip_address(host) in network for network in self.networks)
        return any(f".{host.lower().rstrip('.')}".endswith(f".{domain}") for domain in self.domains)

    def format_with(self, host: str) -> str:
        """Return the value for the list's setting that also has `host`."""
        return ",".join([*self.domains, *map(str, self.networks), host])


@dataclass(frozen=True, slots=True)
class OutboundProxy:
    """An HTTP proxy. Its credentials are only in `headers`, so that no library can put them in an error message."""

    host: str
    port: int
    headers: dict[str, str] = field(repr=False)
    exceptions: HostList
    trusted_domains: HostList

    @property
    def url(self) -> str:
        return f"http://[{self.host}]:{self.port}" if ":" in self.host else f"http://{self.host}:{self.port}"

    def describe_failure(self, host: str, status: int | None) -> str:
        """Explain the proxy's HTTP status for a request to `host`. The status is None if the proxy didn't respond."""
        if status is None:
            return f"The proxy {self.url} is not responding. Check the proxy and {PROXY}."
        if status in {401, 407}:
            return f"The proxy {self.url} requires valid credentials (HTTP {status}). Check {PROXY}."
        return (
            f"The proxy {self.url} did not connect to {host} (HTTP {status}). Check that the host is up and that the "
            f"proxy allows the host and port, or set {NO_PROXY}={self.exceptions.format_with(host)} and restart Warren."
        )


_configured: OutboundProxy | None = None


def configure_proxy(url: str = "", no_proxy: str = "", domains: str = "") -> OutboundProxy | None:
    """Set this process's proxy, and return it. Raises ValueError, whose message never contains credentials."""
    global _configured  # noqa: PLW0603 - the RabbitMQ client can't read Django's settings
    exceptions, trusted = _parse_hosts(NO_PROXY, no_proxy), _parse_hosts(TRUSTED_DOMAINS, domains)
    if trusted.networks:
        raise ValueError(f"{TRUSTED_DOMAINS} accepts only domains. Allow networks in WARREN_NOTIFY_NETWORKS.")
    _configured = OutboundProxy(*_parse_url(url), exceptions, trusted) if url else None
    return _configured


def get_configured_proxy() -> OutboundProxy | None:
    return _configured


def get_proxy_for(url: str) -> OutboundProxy | None:
    """Return the proxy for a URL, or None to connect directly."""
    return None if _configured is None or (urlsplit(url).hostname or "") in _configured.exceptions else _configured


def is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _parse_url(url: str) -> tuple[str, int, dict[str, str]]:
    with suppress(ValueError):
        parts = urlsplit(url)
        host, rest = parts.hostname or "", parts.path.strip("/") + parts.query + parts.fragment
        if parts.scheme == "http" and re.fullmatch(r"[a-z0-9_.:-]+", host) and parts.port and not rest:
            credentials = b64encode(unquote_to_bytes(f"{parts.username}:{parts.password or ''}")).decode()
            return host, parts.port, {"Proxy-Authorization": f"Basic {credentials}"} if parts.username else {}
    raise ValueError(
        f"{PROXY} must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, also for HTTPS destinations. "
        "Percent-encode special characters in the user and password."
    )


def _parse_hosts(setting: str, text: str) -> HostList:
    domains, networks = [], []
    for number, word in enumerate(text.lower().replace(",", " ").split(), 1):
        try:
            networks.append(ip_network(word.strip("[]"), strict=False))
        except ValueError:
            domains.append(word.removeprefix("*.").strip("."))
            if not re.fullmatch(r"\*|[a-z0-9_.-]+", domains[-1]):
                raise ValueError(
                    f"Entry {number} in {setting} is invalid. Write hosts as example.org, without a scheme or port."
                ) from None
    return HostList(tuple(domains), tuple(networks))
