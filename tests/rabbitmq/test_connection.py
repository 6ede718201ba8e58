"""Which addresses no connection goes to. Pure: nothing is asked."""

from __future__ import annotations

import pytest

from brokers.rabbitmq.deadline_sockets import gives_credentials


@pytest.mark.parametrize(
    ("address", "gives"),
    [
        ("169.254.169.254", True),
        ("::ffff:169.254.169.254", True),
        ("fd00:ec2::254", True),
        # Where rootless containers find their host.
        ("169.254.1.2", False),
        ("10.0.0.7", False),
        ("fe80::1%eth0", False),
    ],
)
def test_it_knows_where_clouds_give_credentials(address: str, gives: bool) -> None:
    assert gives_credentials(address) is gives
