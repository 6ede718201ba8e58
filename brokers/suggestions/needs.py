"""Finds the queues and exchanges on which a RabbitMQ user needs permissions."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from brokers.libraries import celery
from brokers.rabbitmq.permissions.decision import CONFIGURE, READ, WRITE
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE
from brokers.suggestions.evidence import ObservedOperation
from brokers.suggestions.patterns import GeneratedNamePattern
from brokers.suggestions.vhost_objects import VhostObjects


@dataclass(slots=True)
class RequiredNames:
    """The queue and exchange names that a permission pattern must allow."""

    exact: set[str] = field(default_factory=set)
    families: set[GeneratedNamePattern] = field(default_factory=set)

    def add_name_from_operation(self, use: ObservedOperation) -> None:
        """Add the name of the operation's queue or exchange, or its pattern if the name is auto-generated."""
        if use.family:
            self.families.add(use.family)
        else:
            self.exact.add(use.name)

    def copy_with_added_names(self, names: Iterable[str]) -> RequiredNames:
        """Return a copy that also contains `names`."""
        return RequiredNames({*self.exact, *names}, set(self.families))


def find_required_names_per_permission(
    uses: Iterable[ObservedOperation], objects: VhostObjects
) -> dict[str, RequiredNames]:
    """Return the queue and exchange names that a user needs access to, keyed by permission.

    Every queue and exchange that the user accessed is also listed under the configure permission, because clients often
    redeclare them at startup and RabbitMQ doesn't report redeclarations.
    """
    needs = {permission: RequiredNames() for permission in (CONFIGURE, WRITE, READ)}
    for use in uses:
        needs[use.permission].add_name_from_operation(use)
        if use.name == DEFAULT_EXCHANGE:
            continue
        needs[CONFIGURE].add_name_from_operation(use)
        if use.permission == CONFIGURE:
            # A temporary object can be gone before its traffic is sampled.
            needs[READ if use.kind == "queue" else WRITE].add_name_from_operation(use)
        if use.kind == "queue":
            _add_permissions_needed_for_bindings(needs, use, objects)
        _add_dlx_and_alternate_exchange_permissions(needs, use, objects)
        if use.kind == "exchange" and use.name == celery.CONTROL_EXCHANGE:
            for names in needs.values():
                names.exact.update(celery.ON_REQUEST_EXCHANGES)
    return needs


def _add_permissions_needed_for_bindings(
    needs: dict[str, RequiredNames], use: ObservedOperation, objects: VhostObjects
) -> None:
    """Add to `needs` the permissions that a client requires to recreate a queue's bindings.

    RabbitMQ requires write permission on the queue and read permission on each source exchange.
    """
    for source in objects.sources.get((use.kind, use.name), ()):
        needs[WRITE].add_name_from_operation(use)
        needs[READ].exact.add(source)
        needs[CONFIGURE].exact.add(source)
        _add_dlx_and_alternate_exchange_permissions(
            needs, ObservedOperation("bind_from", READ, "exchange", source), objects
        )


def _add_dlx_and_alternate_exchange_permissions(
    needs: dict[str, RequiredNames], use: ObservedOperation, objects: VhostObjects
) -> None:
    """Add to `needs` the extra permissions that a dead-letter or alternate exchange requires.

    To declare a queue or exchange with such an argument, a client needs read permission on the object being declared,
    and write permission on the exchange named in the argument.
    """
    if exchange := objects.fallbacks.get((use.kind, use.name)):
        needs[READ].add_name_from_operation(use)
        needs[WRITE].exact.add(exchange)
        if exchange != DEFAULT_EXCHANGE:
            needs[CONFIGURE].exact.add(exchange)
