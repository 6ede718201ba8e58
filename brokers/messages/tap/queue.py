"""The arguments of a tap's queue, and the policies that can override them."""

from typing import Final

from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import VhostPolicies

# A tap stops long before these limits. They protect the broker if Warren hangs.
MAX_LENGTH: Final = 50_000
MAX_BYTES: Final = 64 << 20
# A policy with lower values can make RabbitMQ drop copies in a burst.
_LOWEST_LIMITS: Final = {"max-length": MAX_LENGTH // 4, "max-length-bytes": MAX_BYTES // 4, "message-ttl": 5000}


def build_queue_arguments(name: str) -> Table:
    """On a classic queue, these arguments win over policies and operator policies, except for lower limits."""
    return (
        (b"x-max-length", Field("l", MAX_LENGTH)),
        (b"x-max-length-bytes", Field("l", MAX_BYTES)),
        (b"x-overflow", Field("S", b"drop-head")),
        # This exchange doesn't exist, so no policy can dead-letter copies to an application.
        (b"x-dead-letter-exchange", Field("S", f"{name}.none".encode())),
        # The federation plugin ignores queues with this argument.
        (b"x-internal-purpose", Field("S", b"warren-tap")),
    )


def describe_low_limit(policies: VhostPolicies, vhost: str, name: str) -> str:
    """Return a warning if a policy can drop the tap's copies."""
    for candidates in (policies.policies, policies.operator_policies):
        policy = find_matching_policy(candidates, vhost, name, version=policies.version)
        for key, lowest in _LOWEST_LIMITS.items():
            if policy and isinstance(value := policy.keys.get(key), int) and value < lowest:
                return (
                    f"Parts of a burst. The policy {policy.name} sets {key} to {value:,} on the tap’s queue, and "
                    "Warren can’t count the copies that RabbitMQ drops."
                )
    return ""
