"""Saves the policies that protect a quorum queue's messages, and verifies them. All functions raise BrokerError.

RabbitMQ accepts a policy that it then ignores for the queue, so a successful request proves nothing.
"""

from typing import Final

import msgspec

from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.management.urls import quote_path_segment
from brokers.rabbitmq.policies.derived import is_delivery_limit_disabled
from brokers.registry.connections import get_api_as_management_user, get_management_user_client
from brokers.registry.models import Broker

# Behind a load balancer, the node that responds may not have the policy yet.
_REPORTED_WITHIN_S: Final = 2.0


class PolicyIgnoredError(ResponseError):
    """RabbitMQ accepted a policy, but doesn't report it as effective."""


def save_policy(broker: Broker, policy: Policy, *, operator: bool = False) -> None:
    body = {
        "pattern": policy.pattern,
        "apply-to": policy.apply_to,
        "priority": policy.priority,
        "definition": policy.keys,
    }
    _send_request(broker, "PUT", policy, msgspec.json.encode(body), operator=operator)


def delete_policy(broker: Broker, policy: Policy, *, operator: bool = False) -> None:
    _send_request(broker, "DELETE", policy, None, operator=operator)


def replace_policy(broker: Broker, queue: str, old: Policy, new: Policy) -> None:
    """Update the policy that applies to a queue. Unless RabbitMQ confirms the update, restore the policy and raise."""
    save_policy(broker, new)
    try:
        verify_policy(broker, queue, new, lifts_limit=False)
    except BrokerError:
        save_policy(broker, old)
        raise


def verify_policy(
    broker: Broker, queue: str, policy: Policy, *, lifts_limit: bool = True, operator: bool = False
) -> None:
    """Raise PolicyIgnoredError unless RabbitMQ reports the policy for the queue, and no remaining delivery limit."""
    management = get_api_as_management_user(broker)
    end = clock.monotonic() + _REPORTED_WITHIN_S
    while True:
        applied = management.fetch_applied_policy(policy.vhost, queue)
        limit = applied.delivery_limit
        if operator and applied.effective_policy is None:
            return  # before RabbitMQ 4.2.5, only the statistics show an operator policy
        if (applied.operator_policy if operator else applied.policy) != policy.name:
            detail = f"RabbitMQ did not apply the policy {policy.name} to {queue}."
        elif lifts_limit and isinstance(limit, int) and not is_delivery_limit_disabled(limit):
            detail = f"{queue} has a delivery limit of {limit:,} despite the policy {policy.name}."
        else:
            return
        if clock.monotonic() > end:
            raise PolicyIgnoredError(ErrorKind.REFUSED_REQUEST, detail, "Check the policies that match the queue.")
        clock.sleep(0.2)


def _send_request(broker: Broker, method: str, policy: Policy, body: bytes | None, *, operator: bool) -> None:
    client = get_management_user_client(broker)
    path = f"{quote_path_segment(policy.vhost)}/{quote_path_segment(policy.name)}"
    kind = "operator-policies" if operator else "policies"
    answer = client.request(method, f"{client.endpoint.management_url}/api/{kind}/{path}", body=body)
    if answer.status >= 300 and not (method == "DELETE" and answer.status == 404):
        tag = "administrator" if operator else "policymaker"
        raise response_errors.build_status_error(answer, client.endpoint, missing_tag=tag)
