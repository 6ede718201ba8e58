"""Tests for recognizing blocked cloud metadata addresses. No connections are opened."""

import pytest

from brokers.rabbitmq.http.deadline_sockets import is_cloud_metadata_address


@pytest.mark.parametrize(
    ("address", "gives"),
    [
        ("169.254.169.254", True),
        ("::ffff:169.254.169.254", True),
        ("fd00:ec2::254", True),
        # Rootless containers reach their host at this address.
        ("169.254.1.2", False),
        ("10.0.0.7", False),
        ("fe80::1%eth0", False),
    ],
)
def test_recognizes_cloud_metadata_addresses(address: str, gives: bool) -> None:
    assert is_cloud_metadata_address(address) is gives
