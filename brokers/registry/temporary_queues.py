"""The definition of a temporary queue: one that is meant to disappear with its client.

In doubt, a queue is lasting, because the deletion of a temporary queue is never reported on its own.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from django.db.models import Q

from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.rabbitmq.libraries.generated_names import NameOrigin, build_family_regex, find_name_origin, get_family
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.rabbitmq.policies.policy import does_pattern_match_name
from brokers.registry.details import DOWN, QueueDetail, get_queue_detail
from brokers.registry.models import BrokerObject
from brokers.registry.slots import BATCH, UNDEFINED, KnownObject

# A queue that waits longer than this for its consumer is meant to keep its messages.
_LONGEST_EXPIRY_MS: Final = {NameOrigin.RANDOM: DAY_MS, NameOrigin.AMBIGUOUS: 10 * MINUTE_MS}
# Only a catch-all pattern, such as `.*` or `^(?!amq\.)`, matches this name.
_UNRELATED_NAME: Final = "zqx"


def is_temporary_queue(name: str, queue: QueueDetail) -> bool:
    """Return whether a queue is meant to disappear with its client. Its family is `get_family(name)`."""
    if queue.exclusive or queue.auto_delete or name.startswith("amq.gen-") or is_own_queue(name):
        return True
    own_expiry = queue.arguments.get("x-expires")
    policy_expiry = queue.effective_policy.get("expires")
    if own_expiry is None and policy_expiry is None:
        return False
    # Work queues can expire too, so the name must show that the queue belongs to one client.
    origin = find_name_origin(name)
    if origin not in _LONGEST_EXPIRY_MS:
        return origin is NameOrigin.CLIENT
    if origin is NameOrigin.RANDOM and queue.durable is False:
        return True
    expiries = (own_expiry, policy_expiry if queue.has_targeted_expiry else None)
    return any(isinstance(ms, int) and ms <= _LONGEST_EXPIRY_MS[origin] for ms in expiries)


def is_targeted_expiry_policy(policy: Policy | None) -> bool:
    """Return whether a policy sets `expires` for selected names, rather than for all queues."""
    if policy is None or "expires" not in policy.keys:
        return False
    return not does_pattern_match_name(policy.pattern, _UNRELATED_NAME)


def is_known_as_temporary(queue: KnownObject) -> bool:
    """Return whether a stored queue, deleted or not, is temporary."""
    return is_temporary_queue(queue.name, get_queue_detail(queue.detail))


def is_deleted_if_unreported(queue: KnownObject) -> bool:
    """Return whether a queue is temporary, and a healthy broker reports its metrics for as long as it exists."""
    detail = get_queue_detail(queue.detail)
    if not is_temporary_queue(queue.name, detail):
        return False
    return detail.state not in {*DOWN, "minority"} and detail.type != "rabbit_mqtt_qos0_queue"


def classify_stored_queues(broker_id: int, vhost: str, names: Iterable[str]) -> dict[str, bool]:
    """Return whether each queue, deleted or not, is temporary. Queues whose settings were never read are omitted."""
    wanted = sorted(set(names))
    queues = BrokerObject.objects.filter(broker_id=broker_id, kind="queue", vhost=vhost)
    return {
        name: is_temporary_queue(name, get_queue_detail(bytes(detail)))
        for start in range(0, len(wanted), BATCH)
        for name, detail in queues.filter(name__in=wanted[start : start + BATCH]).values_list("name", "detail")
        if bytes(detail) != UNDEFINED
    }


def has_lasting_sibling(broker_id: int, vhost: str, name: str) -> bool:
    """Return whether a lasting queue of the same family exists."""
    return not all(is_temporary_queue(*sibling) for sibling in _iter_siblings(broker_id, vhost, name))


def is_family_temporary_by_policy(broker_id: int, vhost: str, name: str) -> bool:
    """Return whether the policy of an existing queue of the same family would make this queue temporary."""
    policies = (
        QueueDetail(durable=True, effective_policy=one.effective_policy, has_targeted_expiry=one.has_targeted_expiry)
        for _, one in _iter_siblings(broker_id, vhost, name)
    )
    return any(is_temporary_queue(name, policy) for policy in policies)


def match_family_candidates(name: str) -> Q:
    """Return a filter for the rows whose `name` starts and ends like the names of a queue's family."""
    fixed_parts = get_family(name).split("*")
    return Q(name__startswith=fixed_parts[0], name__endswith=fixed_parts[-1])


def _iter_siblings(broker_id: int, vhost: str, name: str) -> Iterator[tuple[str, QueueDetail]]:
    family = build_family_regex(name)
    queues = BrokerObject.objects.filter(broker_id=broker_id, kind="queue", vhost=vhost, gone_ms=None)
    candidates = queues.filter(match_family_candidates(name))
    for other, detail in candidates.values_list("name", "detail"):
        if bytes(detail) != UNDEFINED and build_family_regex(other) == family:
            yield other, get_queue_detail(bytes(detail))
