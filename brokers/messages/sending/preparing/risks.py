"""Finds what can go wrong in the application although RabbitMQ confirms every message, for a dry run and its job."""

from collections import defaultdict
from functools import cache, cached_property
from typing import Final

from brokers.messages.ledger.spec import Spec
from brokers.messages.models import ProtocolQuestion, QueueProtocol, describe_protocol_question, load_queue_protocol
from brokers.messages.sending.preparing.dry_run_report import RetryQuestion, Risk, RiskCode
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.routing.choices import RETRIES, load_choice
from brokers.messages.sending.routing.team_reach import TeamReach
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import edit_properties, get_original
from brokers.rabbitmq.amqp10.connection import has_amqp10
from brokers.rabbitmq.permissions.model import PermissionRow
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

# Each queue costs a request.
_MAX_QUEUES: Final = 20
_UNEXPECTED_SOURCE: Final = Risk(
    RiskCode.UNEXPECTED_SOURCE,
    "The source queue’s failures don’t lead here now",
    "Warren follows the headers. Check that the target is where these messages failed.",
)
_FEDERATED: Final = "That creates objects on the upstream, and blocks its replays. Exclude warren.replay.* exchanges."


class RiskCheck:
    """Add messages, and list their risks as often as needed. `topology` is the target's, and may be empty."""

    def __init__(self, spec: Spec, source: Broker, target: Broker, topology: Topology) -> None:
        self._spec = spec
        self._source = source
        self._obstacle = ""
        self._is_old_target = bool(spec.target and topology.version) and not has_amqp10(topology.version)
        self._target = target
        self._topology = topology
        self._replay_exchanges: set[bytes] = set()
        # For each queue whose route depends on its consumer's retries: the permissions that would allow them, by user.
        self._asked: defaultdict[str, dict[str, PermissionRow]] = defaultdict(dict)
        self.refused_queues: set[str] = set()
        self.unanswered_queues: set[str] = set()
        self._has_unexpected_source = False
        self._get_federation_policy = cache(self._find_federation_policy)
        teams = spec.target_teams
        self._reach = None if teams is None else TeamReach(target.pk, spec.target_vhost, topology, teams)

    def find_obstacle(self, message: Delivery, outgoing: Outgoing) -> str:
        """Return why a message must be held back, or an empty string."""
        obstacle = self._check_protocol(message, outgoing) or ("" if self._spec.target is None else outgoing.held)
        return obstacle or self.check_owners(outgoing)

    def check_owners(self, outgoing: Outgoing) -> str:
        """Return why a job that is limited to teams may not send a message now, or an empty string."""
        if self._reach is None:
            return ""
        # Warren's own route may not exist yet. It delivers to one queue.
        destination = outgoing.destination
        only_queue = destination.queue if destination.is_own_route else ""
        return self._reach.find_obstacle(outgoing.exchange, outgoing.routing_key, outgoing.properties, only_queue)

    def _check_protocol(self, message: Delivery, outgoing: Outgoing) -> str:
        """Return why a handler might not get the same message, unless a user has accepted that."""
        obstacle = message.obstacle if self._needs_exact_form else ""
        if self._is_old_target and get_original(outgoing.properties):
            if self._protocol.accepts_differences:
                outgoing.properties = edit_properties(outgoing.properties, drop=frozenset({"amqp10"}))
            else:
                obstacle = str(ProtocolQuestion.OLD_TARGET.label)
        self._obstacle = self._obstacle or obstacle
        return obstacle

    def add_saved_question(self) -> None:
        """A preview needs this, because a peek doesn't store which of its messages have an obstacle."""
        if self._needs_exact_form and not self._spec.from_archive:
            self._obstacle = describe_protocol_question(self._source.pk, self._spec.vhost, self._spec.queue)

    def add(self, outgoing: Outgoing, *, is_sent: bool) -> None:
        destination = outgoing.destination
        if destination.asked_queue:
            self._asked[destination.asked_queue] |= {row.user: row for row in destination.needed_permissions}
            if destination.held:
                self.refused_queues.add(destination.asked_queue)
        if not is_sent:
            return
        source = outgoing.source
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
        if self._obstacle:
            risks.append(Risk(RiskCode.PROTOCOL, "Some messages stay where they are", self._obstacle))
        return tuple(dict.fromkeys(risks))

    @cached_property
    def _protocol(self) -> QueueProtocol:
        return load_queue_protocol(self._source.pk, self._spec.vhost, self._spec.queue)

    @property
    def _needs_exact_form(self) -> bool:
        return not self._spec.deletes or self._spec.archives or self._spec.keeps_undo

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
