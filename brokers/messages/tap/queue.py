"""The arguments of a tap's queue and exchange, and the policies that they can run under."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from brokers.messages.errors import TapError
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.own_queues import TAP_PREFIX
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import VhostPolicies

# A tap stops long before these limits. They protect the broker if Warren hangs.
MAX_LENGTH: Final = 50_000
MAX_BYTES: Final = 64 << 20
# A policy with lower values can make RabbitMQ drop copies in a burst.
_LOWEST_LIMITS: Final = {"max-length": MAX_LENGTH // 4, "max-length-bytes": MAX_BYTES // 4, "message-ttl": 5000}
# The prefixes of RabbitMQ's own policy keys, from 3.10 to 4.3. Each is overridden by an argument below, or affects no
# other queue. A plugin's key might: deduplication, for example, nacks publishers.
_HARMLESS_KEYS: Final = (
    *("overflow", "dead-letter-", "federation-upstream", "max-", "message-ttl", "expires", "queue-", "ha-"),
    *("consumer-", "delayed-retry-", "delivery-limit", "stream-", "alternate-exchange", "initial-cluster-size"),
    *("member-placement-tag", "target-group-size"),
)


def build_queue_arguments(name: str) -> Table:
    """On a classic queue, these arguments win over policies and operator policies, except for lower limits."""
    return (
        (b"x-max-length", Field("l", MAX_LENGTH)),
        (b"x-max-length-bytes", Field("l", MAX_BYTES)),
        (b"x-overflow", Field("S", b"drop-head")),
        (b"x-dead-letter-exchange", _name_missing_exchange(name)),
        # The federation plugin ignores queues with this argument.
        (b"x-internal-purpose", Field("S", b"warren-tap")),
    )


def build_exchange_arguments(name: str) -> Table:
    return ((b"alternate-exchange", _name_missing_exchange(name)),)


def _name_missing_exchange(name: str) -> Field:
    return Field("S", f"{name}.none".encode())


def check_policies(policies: VhostPolicies, vhost: str, name: str) -> str:
    """Return a warning if a policy can drop the tap's copies. Raises TapError if one could affect applications."""
    warning = ""
    for kind, candidates in (
        ("queue", policies.policies),
        ("queue", policies.operator_policies),
        ("exchange", policies.policies),
    ):
        for policy in list_effective_policies(candidates, vhost, kind, name, policies.version):
            for key, value in policy.keys.items():
                if not key.startswith(_HARMLESS_KEYS):
                    raise TapError(
                        f"The policy {policy.name} sets {key} on the tap’s {kind}, which could affect publishers. "
                        f"Exclude {TAP_PREFIX}* from the policy."
                    )
                if kind == "queue" and key in _LOWEST_LIMITS and isinstance(value, int) and value < _LOWEST_LIMITS[key]:
                    warning = (
                        f"Parts of a burst. The policy {policy.name} sets {key} to {value:,} on the tap’s queue, and "
                        "Warren can’t count the copies that RabbitMQ drops."
                    )
    return warning


def list_effective_policies(policies: Iterable[Policy], vhost: str, kind: str, name: str, version: str) -> list[Policy]:
    """RabbitMQ may pick any of the matching policies with the highest priority."""
    matching = [one for one in policies if find_matching_policy([one], vhost, name, kind=kind, version=version)]
    highest = max((one.priority for one in matching), default=0)
    return [one for one in matching if one.priority == highest]
