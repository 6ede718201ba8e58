"""Converts a broker's definitions to the object details stored in the registry."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType

import msgspec

from brokers.core import clock
from brokers.metrics.consumer_states.pace_store import BrokerPaces
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.clients import (
    confirm_stuck_consumers,
    find_main_holders,
    find_queues_without_channel_statistics,
    list_clients_by_queue,
    list_stuck_consumer_names,
)
from brokers.polling.definitions.dead_letter_roles import (
    NO_ROLE,
    decode_stored_detail,
    find_dead_letter_roles,
    get_stored_dead_letter_role,
    has_message_ttls,
    has_ttl,
    leads_to_consumed_queues,
)
from brokers.polling.definitions.fetch import BrokerDefinitions, group_by_vhost
from brokers.polling.definitions.libraries import LibraryRecognizer
from brokers.polling.definitions.nodes import encode_node_details
from brokers.polling.definitions.super_streams import map_partitions_to_super_streams
from brokers.polling.responses.channels import sum_prefetch_by_queue
from brokers.polling.responses.protocols import detect_amqp091_only_queues, list_consumer_protocols
from brokers.rabbitmq.dead_letters.candidates import find_dead_letter_candidates
from brokers.rabbitmq.dead_letters.queues import (
    get_dead_letter_settings,
    is_named_like_dead_letter_queue,
    strip_dead_letter_affix,
)
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.libraries import dramatiq
from brokers.rabbitmq.management.structs import Exchange, Policy, Queue
from brokers.rabbitmq.policies import policy
from brokers.registry.details import ExchangeDetail, QueueDetail, VhostDetail
from brokers.registry.slots import KnownObject, ObjectName
from brokers.registry.temporary_queues import is_targeted_expiry_policy, is_temporary_queue

# Deterministic encoding makes equal details byte-identical, so only real changes are written.
_encoder = msgspec.json.Encoder(order="deterministic")


@dataclass(slots=True)
class ReportedObjects:
    """The objects that a broker reported, with their details encoded as JSON."""

    details: dict[Kind, dict[ObjectName, bytes]] = field(default_factory=dict)
    # The kinds that were listed completely, except in inaccessible vhosts.
    complete: frozenset[Kind] = frozenset()
    listed: frozenset[str] = frozenset()
    closed: frozenset[str] = frozenset()
    # True if the queue list was paginated, in which case some queues may be missing.
    paged: bool = False
    remarks: list[str] = field(default_factory=list)

    def was_deleted(self, kind: Kind, name: ObjectName) -> bool:
        """Return whether a previously seen object no longer exists."""
        if name in self.details.get(kind, {}):
            return False
        if kind in {Kind.VHOST, Kind.NODE}:
            return kind in self.complete
        return self.is_vhost_deleted(name) or (kind in self.complete and name.vhost not in self.closed)

    def is_vhost_deleted(self, name: ObjectName) -> bool:
        """Return whether the vhost of a queue or exchange was deleted."""
        return Kind.VHOST in self.complete and name.vhost not in self.listed


def convert_definitions_to_object_details(
    declared: BrokerDefinitions,
    registered: Mapping[Kind, Mapping[ObjectName, KnownObject]],
    overrides: Mapping[ObjectName, bool] = MappingProxyType({}),
    paces: BrokerPaces | None = None,
    is_expiring: Callable[[KnownObject], bool] = lambda _queue: False,
) -> ReportedObjects:
    """Convert a broker's definitions to the details that Warren stores for each object.

    `registered` holds the objects that are already stored. `overrides` holds the queues that users marked as
    dead-letter queues (True) or as ordinary queues (False).
    """
    declarations = ReportedObjects(remarks=list(declared.remarks), paged=declared.is_queue_list_paginated)
    declarations.complete = frozenset(
        kind
        for kind, answer in (
            (Kind.NODE, declared.nodes),
            (Kind.VHOST, declared.vhosts),
            # Without the vhost list, it is unknown which vhosts are inaccessible.
            (Kind.EXCHANGE, declared.exchanges if declared.closed is not None else None),
            (Kind.QUEUE, declared.queues if declared.closed is not None else None),
        )
        if answer is not None
    )
    declarations.listed = frozenset(vhost.name for vhost in declared.vhosts or ())
    declarations.closed = (declared.closed or frozenset()) | declared.unsure
    if declared.nodes is not None:
        declarations.details[Kind.NODE] = encode_node_details(declared, registered.get(Kind.NODE, {}))
    if declared.vhosts is not None:
        declarations.details[Kind.VHOST] = _encode_vhost_details(declared)
    if declared.exchanges is not None:
        declarations.details[Kind.EXCHANGE] = {
            ObjectName(exchange.vhost, exchange.name): _encode_exchange_detail(exchange)
            for exchange in declared.exchanges
        }
    if declared.queues is not None:
        before = registered.get(Kind.QUEUE, {})
        declarations.details[Kind.QUEUE] = _encode_queue_details(
            declared, before, overrides, declarations.remarks, paces, is_expiring
        )
    return declarations


def find_temporary_queues(declared: BrokerDefinitions) -> set[ObjectName]:
    policies = {(entry.vhost, entry.name): entry for entry in declared.policies or ()}
    operators = group_by_vhost(declared.operator_policies)
    version = _get_broker_version(declared)
    expiring = {one.vhost for one in (*policies.values(), *(declared.operator_policies or ())) if "expires" in one.keys}
    temporary = set()
    for queue in declared.queues or ():
        # Applying policies is slow, and matters only if one sets an expiry.
        if queue.vhost in expiring or "expires" in (queue.effective_policy or ()):
            detail = _build_queue_detail(queue, policies, operators.get(queue.vhost, ()), version)
        else:
            detail = QueueDetail(
                durable=queue.durable,
                auto_delete=queue.auto_delete,
                exclusive=queue.exclusive,
                arguments=queue.declared_arguments,
            )
        if is_temporary_queue(queue.name, detail):
            temporary.add(ObjectName(queue.vhost, queue.name))
    return temporary


def _encode_vhost_details(declared: BrokerDefinitions) -> dict[ObjectName, bytes]:
    policies = group_by_vhost(declared.policies)
    operators = group_by_vhost(declared.operator_policies)
    closed = declared.closed
    details = {}
    for vhost in declared.vhosts or ():
        shut = closed is not None and vhost.name in closed
        default_type = vhost.default_queue_type
        details[ObjectName("", vhost.name)] = _encoder.encode(
            VhostDetail(
                description=vhost.description or "",
                default_queue_type=None if default_type == "undefined" else default_type,
                readable=None if closed is None or vhost.name in declared.unsure else not shut,
                is_traced=bool(vhost.tracing),
                policies=None if shut or declared.policies is None else policies.get(vhost.name, ()),
                operator_policies=None if shut or declared.operator_policies is None else operators.get(vhost.name, ()),
            )
        )
    return details


def _encode_exchange_detail(exchange: Exchange) -> bytes:
    return _encoder.encode(
        ExchangeDetail(
            type=exchange.type or None,
            durable=exchange.durable,
            auto_delete=exchange.auto_delete,
            internal=exchange.internal,
            arguments=exchange.declared_arguments,
            policy=exchange.policy or None,
            messages_delayed=exchange.messages_delayed,
        )
    )


def _encode_queue_details(
    declared: BrokerDefinitions,
    before: Mapping[ObjectName, KnownObject],
    overrides: Mapping[ObjectName, bool],
    remarks: list[str],
    paces: BrokerPaces | None,
    is_expiring: Callable[[KnownObject], bool],
) -> dict[ObjectName, bytes]:
    policies = {(entry.vhost, entry.name): entry for entry in declared.policies or ()}
    operators = group_by_vhost(declared.operator_policies)
    drafts: dict[ObjectName, QueueDetail] = {}
    dying: dict[str, list[DeadLetterSettings]] = {}
    version = _get_broker_version(declared)
    for queue in declared.queues or ():
        draft = _build_queue_detail(queue, policies, operators.get(queue.vhost, ()), version)
        drafts[ObjectName(queue.vhost, queue.name)] = draft
        dying.setdefault(queue.vhost, []).append(
            # Streams never dead-letter messages, even if a policy says so (see RabbitMQ's source).
            DeadLetterSettings(queue.name)
            if draft.type == "stream"
            else get_dead_letter_settings(
                queue.name,
                draft.arguments,
                draft.effective_policy,
                draft.type,
                policy_name=draft.policy or "",
                version=version,
            )
        )
    messages = find_dead_letter_roles(declared, dying, remarks, version)
    uncertain = find_dead_letter_candidates(dying, declared.bindings) if messages is None else set()
    limits = sum_prefetch_by_queue(declared.consumers or ())
    is_unchecked = declared.has_failed("its overview", "its consumers", "its channels", "its consumers’ channels")
    unmeasured = find_queues_without_channel_statistics(declared.consumers, declared.channels)
    counted = detect_amqp091_only_queues(declared.consumers or ())
    clients = list_clients_by_queue(declared.consumers or (), declared.client_names_by_connection)
    protocols = list_consumer_protocols(declared.consumers or ())
    holders = find_main_holders(declared.consumers or (), declared.channels or (), declared.client_names_by_connection)
    super_streams = map_partitions_to_super_streams(declared)
    libraries = LibraryRecognizer(declared)
    exchanges = _map_auto_delete_queues_to_exchanges(declared)

    def was_consumed(queue: ObjectName) -> bool:
        return queue in clients or bool(decode_stored_detail(before.get(queue)).last_clients)

    details = {}
    for name, draft in drafts.items():
        stored = decode_stored_detail(before.get(name))
        limit, consumers = limits.get(name, (None, None))
        part = messages.get(name, NO_ROLE) if messages is not None else get_stored_dead_letter_role(stored)
        library = libraries.recognize(name, draft, stored)
        namesake = strip_dead_letter_affix(name.name)
        has_namesake = namesake != name.name and (name.vhost, namesake) in drafts
        # `mailer-error` is only a guess even with `mailer`, and a work queue once an application subscribes to it.
        has_namesake &= draft.named_like_dlq or not was_consumed(name)
        lacks_namesake = draft.named_like_dlq != has_namesake
        # A release that recognizes more names must not reclassify a known work queue by its name alone.
        stays_work_queue = lacks_namesake and stored.type is not None and not stored.named_like_dlq
        detail = msgspec.structs.replace(
            draft,
            named_like_dlq=(draft.named_like_dlq or has_namesake) and not stays_work_queue,
            lacks_namesake=lacks_namesake,
            fed_by_publishers=part.fed_by_publishers,
            dead_letters_of=part.sources.names,
            dead_letter_sources=part.sources.count,
            dead_letter_reasons=part.sources.reasons,
            dead_letters_to=part.targets,
            role_unknown=name in uncertain and (stored.type is None or stored.role_unknown),
            dead_letter_faults=part.faults,
            waits=part.waits
            or (
                leads_to_consumed_queues(name, part.targets, was_consumed)
                and (has_ttl(draft) or (not part.sources.count and has_message_ttls(before.get(name), is_expiring)))
            ),
            prefetch=limit,
            prefetch_consumers=None if limit is None else consumers,
            last_clients=clients.get(name, stored.last_clients),
            consumer_protocols=protocols.get(name, stored.consumer_protocols),
            consumers_counted=counted.get(name),
            library_pattern=library.pattern,
            spare_prefetch=library.spare_prefetch,
            workers_blocked=library.workers_blocked,
            workers_full=library.workers_full,
            super_stream=super_streams.get(name, ""),
            main_holder=holders.get(name, ""),
            bound_to=exchanges.get(name),
        )
        # A stream's consumers are followed by `stream_positions`.
        if name in declared.stuck and not (draft.type == "stream" or draft.delays_in_worker or library.workers_full):
            job_s = paces.get_work(before[name].slot, detail).job_s if paces and name in before else None
            stuck, silent = confirm_stuck_consumers(declared.stuck[name], stored.silent_channels, job_s, clock.now_ms())
            names = list_stuck_consumer_names(stuck, declared.client_names_by_connection)
            detail = msgspec.structs.replace(detail, stuck_consumers=names, silent_channels=silent)
        elif stored.stuck_consumers and (is_unchecked or name in unmeasured):
            detail = msgspec.structs.replace(
                detail, stuck_consumers=stored.stuck_consumers, silent_channels=stored.silent_channels
            )
        details[name] = _encoder.encode(detail.with_dead_letter_override(overrides.get(name)))
    return details


def _map_auto_delete_queues_to_exchanges(declared: BrokerDefinitions) -> dict[ObjectName, tuple[str, ...]]:
    sources: dict[tuple[str, str], set[str]] = {
        (one.vhost, one.name): set() for one in declared.queues or () if one.auto_delete and not one.exclusive
    }
    if not sources or declared.bindings is None:
        return {}
    for one in declared.bindings:
        if one.destination_type == "queue" and (one.vhost, one.destination) in sources:
            sources[one.vhost, one.destination].add(one.source)
    return {ObjectName(*queue): tuple(sorted(names)) for queue, names in sources.items()}


def _get_broker_version(declared: BrokerDefinitions) -> str:
    """Return the RabbitMQ version, or "" if the broker doesn't report one."""
    overview = declared.overview
    versions = [overview.rabbitmq_version] if overview is not None else []
    return next(filter(None, [*versions, *(node.rabbitmq_version for node in declared.nodes or ())]), "")


def _normalize_queue_state(queue: Queue) -> str | None:
    """Return a queue's state, correcting unreliable values that RabbitMQ reports for replicated queues.

    A replicated queue counts as running if a majority of its replicas are online. The correction is needed because
    RabbitMQ 3.10 always reports `live` if statistics are disabled, and later versions can report `down` even after a
    new leader was elected.
    """
    if queue.state not in {"live", "down"}:
        return queue.state
    if not queue.members or queue.online is None:
        return "running" if queue.state == "live" else queue.state
    if 2 * len(queue.online) > len(queue.members):
        return "running"
    return "minority" if queue.online else "down"


def _build_queue_detail(
    queue: Queue, policies: Mapping[tuple[str, str], Policy], operators: Sequence[Policy], version: str
) -> QueueDetail:
    effective = queue.effective_policy
    own = policies.get((queue.vhost, queue.policy or ""))
    operator = queue.operator_policy or None
    if effective is None:
        # Up to 4.0, the lightweight queue list has the policy name but not the operator policy or the effective
        # definition.
        matched = None
        if operators:
            matched = policy.find_matching_policy(operators, queue.vhost, queue.name, queue.type, version=version)
        operator = operator or (matched.name if matched else None)
        effective = policy.merge_policy_definitions(own.keys if own else {}, matched.keys if matched else {})
    applied = (own, *(one for one in operators if one.name == operator))
    return QueueDetail(
        type=queue.type,
        durable=queue.durable,
        auto_delete=queue.auto_delete,
        exclusive=queue.exclusive,
        arguments=queue.declared_arguments,
        policy=queue.policy or None,
        operator_policy=operator,
        effective_policy=effective,
        has_targeted_expiry=any(map(is_targeted_expiry_policy, applied)),
        state=_normalize_queue_state(queue),
        node=queue.leader or queue.node,
        members=tuple(queue.members or ()),
        online=tuple(sorted(queue.online or ())),
        named_like_dlq=is_named_like_dead_letter_queue(queue.name),
        delays_in_worker=dramatiq.is_delay_queue(queue.name, queue.declared_arguments),
    )
