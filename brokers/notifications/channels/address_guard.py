"""Restricts notifications to public IP addresses and allowlisted private networks.

Otherwise, anyone who can edit a channel could make Warren call internal services (SSRF). The check uses the resolved IP
address, never the hostname, and `channels.outgoing` connects to that same address.
"""

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

type Address = IPv4Address | IPv6Address
type Network = IPv4Network | IPv6Network

SETTING = "WARREN_NOTIFY_NETWORKS"

# IPv6 ranges that embed an IPv4 address (mapped, compatible, NAT64, 6to4), with the number of bits after it.
_CARRIERS = (
    (IPv6Network("::ffff:0:0/96"), 0),
    (IPv6Network("::/96"), 0),
    (IPv6Network("64:ff9b::/96"), 0),
    (IPv6Network("64:ff9b:1::/48"), 0),
    (IPv6Network("2002::/16"), 80),
)
# Never treated as public, whatever the Python version: shared address space, benchmarking, deprecated site-local
# addresses, and Teredo, which tunnels to machines behind NAT.
_NEVER_PUBLIC: tuple[Network, ...] = (
    IPv4Network("100.64.0.0/10"),
    IPv4Network("192.0.0.0/24"),
    IPv4Network("198.18.0.0/15"),
    IPv6Network("64:ff9b:1::/48"),
    IPv6Network("fec0::/10"),
    IPv6Network("2001::/32"),
)


def parse_networks(text: str) -> tuple[Network, ...]:
    """Parse a comma- or space-separated list of networks. Raises ValueError if one is invalid."""
    parsed = []
    for word in text.replace(",", " ").split():
        try:
            parsed.append(ip_network(word))
        except ValueError as error:
            raise ValueError(f"{SETTING}: {error}. Write networks as 10.20.0.0/16 or fd00::/8.") from None
    return tuple(parsed)


def explain_why_address_is_blocked(address: str, allowed: Sequence[Network] = (), of_host: Sequence[str] = ()) -> str:
    """Return the reason an IP address is blocked and the setting that allows it, or an empty string if it is allowed.

    `of_host` has all addresses of the same host. The setting covers them too, because the receiver may use any.
    """
    try:
        parsed = ip_address(address)
    except ValueError:
        return f"{address} is not an IP address."
    if _is_allowed(parsed, allowed):
        return ""
    inner = _unwrap_ipv4(parsed)
    reason = f"{address} is {_describe_address_type(inner)}."
    if not _can_recommend(inner):
        return f"{reason} Use another address, or allow its network in {SETTING}."
    blocked = [_unwrap_ipv4(ip) for ip in (parsed, *map(ip_address, of_host)) if not _is_allowed(ip, allowed)]
    networks = dict.fromkeys([*allowed, *(ip_network(ip) for ip in blocked if _can_recommend(ip))])
    return f"{reason} To allow it, set {SETTING}={','.join(map(str, networks))} and restart Warren."


def _is_allowed(address: Address, allowed: Sequence[Network]) -> bool:
    inner = _unwrap_ipv4(address)
    is_listed = _is_in_networks(address, allowed) or _is_in_networks(inner, allowed)
    return is_listed or (_is_public(inner) and not _is_in_networks(address, _NEVER_PUBLIC))


def _can_recommend(address: Address) -> bool:
    return not (address.is_link_local or address.is_multicast)


def _unwrap_ipv4(address: Address) -> Address:
    """Return the IPv4 address embedded in an IPv6 address, or the address itself if there is none."""
    if isinstance(address, IPv6Address) and int(address) > 1:
        for network, behind in _CARRIERS:
            if address in network:
                return IPv4Address(int(address) >> behind & 0xFFFFFFFF)
    return address


def _is_public(address: Address) -> bool:
    special = address.is_multicast or address.is_reserved or _is_in_networks(address, _NEVER_PUBLIC)
    return address.is_global and not special


def _is_in_networks(address: Address, networks_: Sequence[Network]) -> bool:
    return any(address.version == network.version and address in network for network in networks_)


def _describe_address_type(address: Address) -> str:
    if address.is_loopback or address.is_unspecified:
        return "an address of the machine that runs Warren"
    if address.is_link_local:
        return "a link-local address, which cloud providers use for instance credentials"
    if address.is_multicast:
        return "a multicast address"
    return "a private network address"
