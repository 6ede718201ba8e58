"""Finds the bindings and exchanges that RabbitMQ removes automatically when an object is deleted.

This takes two API requests per vhost.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.operations.calls import OperationCalls, validate_operation_input
from brokers.rabbitmq.operations.documents import explain_why_not_restorable
from brokers.rabbitmq.operations.lookups import get_binding_identity
from brokers.rabbitmq.operations.operation import Record, Step
from dashboard.operations.queries.effects import format_name_list


@dataclass(slots=True)
class SideEffects:
    """The bindings and exchanges that a deletion also removes. `unrestorable` names those that undo can't recreate."""

    bindings: list[Record] = field(default_factory=list)
    exchanges: list[str] = field(default_factory=list)
    unrestorable: list[str] = field(default_factory=list)

    def describe_deletions(self) -> Iterator[str]:
        """Yield warnings about the bindings and exchanges that will also be deleted."""
        if self.bindings:
            names = format_name_list([_format_binding(binding) for binding in self.bindings])
            yield f"This also deletes {format_count_with_noun(len(self.bindings), 'binding')}: {names}."
        if self.exchanges:
            count = format_count_with_noun(len(self.exchanges), "auto-delete exchange")
            yield f"RabbitMQ will also delete {count} with no bindings left: {format_name_list(self.exchanges)}."

    def describe_unrestorable_objects(self) -> str:
        """Return a sentence with a leading space, for appending to other text, or "" if undo restores everything."""
        return (
            f" Undo can't restore binary arguments: {format_name_list(self.unrestorable)}." if self.unrestorable else ""
        )


def find_side_effects(calls: OperationCalls, steps: Sequence[Step], effects: SideEffects | None = None) -> SideEffects:
    """Find the bindings and exchanges that RabbitMQ would delete as a side effect of these operations.

    Pass `effects` to add the findings to an earlier result. Raises BrokerError.
    """
    by_vhost: dict[str, list[Step]] = defaultdict(list)
    for step in steps:
        if step.operation in {"queue.delete", "exchange.delete", "binding.delete"}:
            by_vhost[step.values["vhost"]].append(step)
    effects = effects or SideEffects()
    for vhost, own_steps in by_vhost.items():
        _add_vhost_side_effects(effects, calls, vhost, own_steps)
    return effects


def _add_vhost_side_effects(effects: SideEffects, calls: OperationCalls, vhost: str, steps: Sequence[Step]) -> None:
    exchanges = {row["name"]: row for row in calls.fetch_json("exchanges", vhost, disable_stats="true") or ()}
    bindings = {get_binding_identity(row): row for row in calls.fetch_json("bindings", vhost) or () if row["source"]}
    attached: dict[tuple[str, str], list[str]] = defaultdict(list)
    for key, row in bindings.items():
        attached["exchange", row["source"]].append(key)
        attached[row["destination_type"], row["destination"]].append(key)
    named = {
        get_binding_identity(validate_operation_input(step)) for step in steps if step.operation == "binding.delete"
    }
    deleted = {(step.operation.partition(".")[0], step.values["name"]) for step in steps if "name" in step.values}
    outgoing = Counter(row["source"] for row in bindings.values())
    pending = [*sorted(named), *(key for end in sorted(deleted) for key in attached[end])]
    for key in pending:
        if (row := bindings.pop(key, None)) is None:
            continue
        if key not in named:
            effects.bindings.append(row)
        if explain_why_not_restorable("binding", row):
            effects.unrestorable.append(f"binding {_format_binding(row)}")
        source = row["source"]
        outgoing[source] -= 1
        is_auto_delete = exchanges.get(source, {}).get("auto_delete")
        if not outgoing[source] and is_auto_delete and ("exchange", source) not in deleted:
            deleted.add(("exchange", source))
            effects.exchanges.append(source)
            pending += attached["exchange", source]
    for kind, name in sorted(deleted):
        if kind == "exchange" and explain_why_not_restorable(kind, exchanges.get(name, {})):
            effects.unrestorable.append(f"exchange {name}")


def _format_binding(binding: Record) -> str:
    return f"{binding['source']} → {binding['destination']}"
