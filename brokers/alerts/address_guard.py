"""Where notifications may go: public addresses, and the private networks that an administrator allowed.

Whoever may edit a channel could otherwise have Warren call what only Warren's own machine can reach. The decision is
made on an address and never on a name, and the connection then goes to that very address (`channels.outgoing`).
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import TypeAlias

Address: TypeAlias = IPv4Address | IPv6Address
Network: TypeAlias = IPv4Network | IPv6Network

SETTING = "WARREN_NOTIFY_NETWORKS"

# IPv6 addresses that lead to an IPv4 one, and how many bits stand behind it: mapped and compatible ones, NAT64, 6to4.
_CARRIERS = (
    (IPv6Network("::ffff:0:0/96"), 0),
    (IPv6Network("::/96"), 0),
    (IPv6Network("64:ff9b::/96"), 0),
    (IPv6Network("64:ff9b:1::/48"), 0),
    (IPv6Network("2002::/16"), 80),
)
# Not public, whatever the release of Python says of them: shared address space, benchmarks, old site-local addresses,
# and Teredo, whose addresses lead to a machine behind somebody's router.
_NEVER_PUBLIC: tuple[Network, ...] = (
    IPv4Network("100.64.0.0/10"),
    IPv4Network("192.0.0.0/24"),
    IPv4Network("198.18.0.0/15"),
    IPv6Network("64:ff9b:1::/48"),
    IPv6Network("fec0::/10"),
    IPv6Network("2001::/32"),
)


def networks(text: str) -> tuple[Network, ...]:
    """Return the networks of a list with commas or blanks between them. Raises ValueError with a sentence."""
    parsed = []
    for word in text.replace(",", " ").split():
        try:
            parsed.append(ip_network(word))
        except ValueError as error:
            raise ValueError(f"{SETTING}: {error}. Write networks as 10.20.0.0/16 or fd00::/8.") from None
    return tuple(parsed)


def refusal(address: str, allowed: Sequence[Network] = ()) -> str:
    """Say why nothing is sent to an IP address; empty where it may be."""
    try:
        parsed = ip_address(address)
    except ValueError:
        return f"{address} is not an IP address."
    inner = _carried(parsed)
    if any(ip.version == network.version and ip in network for ip in {parsed, inner} for network in allowed):
        return ""
    if _is_public(inner) and not _is_in(parsed, _NEVER_PUBLIC):
        return ""
    return (
        f"{address} is {_sort_of(inner)}. To send notifications there, an administrator must allow its network "
        f"in {SETTING}."
    )


def _carried(address: Address) -> Address:
    """Return the IPv4 address that an IPv6 one leads to, else the address itself."""
    if isinstance(address, IPv6Address) and int(address) > 1:
        for network, behind in _CARRIERS:
            if address in network:
                return IPv4Address(int(address) >> behind & 0xFFFFFFFF)
    return address


def _is_public(address: Address) -> bool:
    special = address.is_multicast or address.is_reserved or _is_in(address, _NEVER_PUBLIC)
    return address.is_global and not special


def _is_in(address: Address, networks_: Sequence[Network]) -> bool:
    return any(address.version == network.version and address in network for network in networks_)


def _sort_of(address: Address) -> str:
    if address.is_loopback or address.is_unspecified:
        return "an address of the machine that runs Warren"
    if address.is_link_local:
        return "a link-local address, which cloud providers use for instance credentials"
    if address.is_multicast:
        return "a multicast address"
    return "a private network address"
