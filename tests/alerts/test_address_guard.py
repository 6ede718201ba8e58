"""Tests for the guard on notification addresses. It is a pure function, so nothing is sent."""

import pytest

from brokers.notifications.channels.address_guard import explain_why_address_is_blocked, parse_networks
from tests.support.cases import all_cases

NOT_PUBLIC = """
    0.0.0.0 10.1.2.3 100.64.1.1 127.0.0.1 169.254.169.254 172.16.0.1 192.0.0.8 192.0.2.1 192.168.1.1 198.18.0.1
    224.0.0.1 240.0.0.1 255.255.255.255
    :: ::1 fc00::1 fd00:ec2::254 fe80::1 fe80::1%eth0 fec0::1 ff02::1 2001:db8::1 2001:0:1::1
    ::ffff:127.0.0.1 ::ffff:10.1.2.3 ::ffff:169.254.169.254 ::127.0.0.1 64:ff9b::7f00:1 64:ff9b::a9fe:a9fe
    64:ff9b:1::808:808 2002:7f00:1:: 2002:a9fe:a9fe::1
"""


@all_cases("address", NOT_PUBLIC.split())
def test_non_public_addresses_are_refused(address: str) -> None:
    assert "WARREN_NOTIFY_NETWORKS" in explain_why_address_is_blocked(address)


@all_cases("address", ["8.8.8.8", "2606:4700:4700::1111", "::ffff:8.8.8.8", "64:ff9b::808:808", "2002:808:808::"])
def test_public_addresses_are_allowed(address: str) -> None:
    assert explain_why_address_is_blocked(address) == ""


def test_configured_networks_are_allowed() -> None:
    allowed = parse_networks("127.0.0.0/8, 10.20.0.0/16  fd00::/8")
    for address in ("127.0.0.1", "::ffff:127.0.0.1", "64:ff9b::7f00:1", "10.20.1.1", "fd00::1"):
        assert explain_why_address_is_blocked(address, allowed) == ""
    for address in ("::1", "10.21.1.1", "169.254.169.254"):
        assert explain_why_address_is_blocked(address, allowed)


def test_suggested_setting_allows_all_of_a_hosts_addresses_and_no_others() -> None:
    reason = explain_why_address_is_blocked("::1", parse_networks("10.0.0.0/8"), ["::1", "127.0.0.1", "10.1.1.1"])
    assert reason.endswith("set WARREN_NOTIFY_NETWORKS=10.0.0.0/8,::1/128,127.0.0.1/32 and restart Warren.")


@all_cases("text", ["localhost", "10.0.0.1/8", "10.0.0.0/40"])
def test_invalid_network_raises_an_error(text: str) -> None:
    with pytest.raises(ValueError, match=r"^WARREN_NOTIFY_NETWORKS: .* Write networks as 10\.20\.0\.0/16"):
        parse_networks(text)


def test_hostname_is_rejected_where_an_ip_address_is_expected() -> None:
    assert explain_why_address_is_blocked("example.org") == "example.org is not an IP address."
