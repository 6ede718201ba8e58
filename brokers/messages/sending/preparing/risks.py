"""Finds what can go wrong in the application although RabbitMQ confirms every message, for a dry run and its job."""

from collections import defaultdict
from functools import cache
from typing import Final

from brokers.messages.ledger.spec import Spec
from brokers.messages.reading.queues import amqp10_use
from brokers.messages.sending.preparing.dry_run_report import RetryQuestion, Risk, RiskCode
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.routing.choices import RETRIES, load_choice
from brokers.messages.sending.routing.consumers import fetch_consumers
from brokers.rabbitmq.permissions.model import PermissionRow
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

# Each queue costs a request.
_MAX_QUEUES: Final = 20
# RabbitMQ gives this `type` property, with its length byte, to a message whose body has no AMQP 0-9-1 form.
_AMQP10_TYPE: Final = b"\x08amqp-1.0"
_UNEXPECTED_SOURCE: Final = Risk(
    RiskCode.UNEXPECTED_SOURCE,
    "The source queue’s failures don’t lead here now",
    "Warren follows the headers. Check that the target is where these messages failed.",
)
_FEDERATED: Final = "That creates objects on the upstream, and blocks its replays. Exclude warren.replay.* exchanges."
_MQTT: Final = Risk(
    RiskCode.MQTT,
    "Message fields can be lost",
    "MQTT 5 messages lose the payload format indicator. User properties are sorted, and a repeated name keeps only its "
    "first value.",
)


class RiskCheck:
    """Add messages, and list their risks as often as needed. `topology` is the target's, and may be empty."""

    def __init__(self, spec: Spec, source: Broker, target: Broker, topology: Topology) -> None:
        self._spec = spec
        self._source = source
        self._target = target
        self._topology = topology
        self._source_queues: set[str] = set()
        self._replay_exchanges: set[bytes] = set()
        # For each queue whose route depends on its consumer's retries: the permissions that would allow them, by user.
        self._asked: defaultdict[str, dict[str, PermissionRow]] = defaultdict(dict)
        self.refused_queues: set[str] = set()
        self.unanswered_queues: set[str] = set()
        self._has_amqp10_body = False
        self._has_unexpected_source = False
        self._get_consumers = cache(fetch_consumers)
        self._get_federation_policy = cache(self._find_federation_policy)
        self._has_amqp10_clients = cache(self._check_clients)

    def add(self, outgoing: Outgoing, *, is_sent: bool) -> None:
        destination = outgoing.destination
        if destination.asked_queue:
            self._asked[destination.asked_queue] |= {row.user: row for row in destination.needed_permissions}
            if destination.held:
                self.refused_queues.add(destination.asked_queue)
        if not is_sent:
            return
        source = outgoing.source
        self._source_queues.add(source.queue)
        if _AMQP10_TYPE in outgoing.properties:
            self._has_amqp10_body = True
        if source.is_unexpected and self._spec.target and not self._spec.target.is_named:
            self._has_unexpected_source = True
        if destination.unanswered_queue:
            self.unanswered_queues.add(destination.unanswered_queue)
        if destination.uses_replay_exchange:
            self._replay_exchanges.add(destination.exchange)

    def list_retry_questions(self) -> tuple[RetryQuestion, ...]:
        place = self._target.pk, self._spec.target_vhost
        return tuple(
            RetryQuestion(
                queue,
                load_choice(*place, queue, RETRIES),
                is_held=queue in self.refused_queues,
                is_unanswered=queue in self.unanswered_queues,
                needed_permissions=tuple(rows.values()),
            )
            for queue, rows in sorted(self._asked.items())
        )

    def list_risks(self) -> tuple[Risk, ...]:
        risks = [self._describe_unknown_retries(queue) for queue in sorted(self.unanswered_queues)[:_MAX_QUEUES]]
        policies = sorted(set(map(self._get_federation_policy, self._replay_exchanges)) - {""})
        risks += [
            Risk(RiskCode.FEDERATED, f"The policy {name} federates Warren’s exchange", _FEDERATED) for name in policies
        ]
        if self._has_unexpected_source:
            risks.append(_UNEXPECTED_SOURCE)
        if not self._spec.deletes and self._uses_amqp10():
            # Stored messages have lost the fields already.
            detail = amqp10_use.LOST_FIELDS if self._spec.from_archive else amqp10_use.WARNING
            risks.append(Risk(RiskCode.AMQP10, "Message fields can be lost", detail))
        uses_mqtt = any(name.startswith("mqtt-subscription-") for name in self._source_queues)
        if not self._spec.deletes and uses_mqtt:
            risks.append(_MQTT)
        return tuple(dict.fromkeys(risks))

    def _uses_amqp10(self) -> bool:
        # The names come from headers, so they can be anything.
        names = sorted(self._source_queues & self._topology.queues.keys())[:_MAX_QUEUES]
        version = self._topology.version
        is_converted = self._has_amqp10_body and bool(version) and amqp10_use.stores_amqp10(version)
        return is_converted or self._has_amqp10_clients(*names)

    def _check_clients(self, *names: str) -> bool:
        spec = self._spec
        consumers = (one for name in names for one in self._get_consumers(self._source, spec.vhost, name))
        is_known = amqp10_use.has_amqp10_clients(self._source.pk, spec.vhost, spec.queue, names)
        return is_known or any(one.uses_amqp10 for one in consumers)

    def _describe_unknown_retries(self, queue: str) -> Risk:
        kept = "Undo will not keep the originals."
        if self._spec.keeps_undo:
            kept = "The originals are kept until someone answers."
        return Risk(
            RiskCode.RETRIES_UNKNOWN,
            f"Warren can’t check whether the consumer of {queue} may publish retries to this route",
            kept,
        )

    def _find_federation_policy(self, name: bytes) -> str:
        topology = self._topology
        exchange = name.decode()
        policy = find_matching_policy(
            topology.policies.values(), self._spec.target_vhost, exchange, kind="exchange", version=topology.version
        )
        return policy.name if policy and any(key.startswith("federation-upstream") for key in policy.keys) else ""
