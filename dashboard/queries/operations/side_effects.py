"""What RabbitMQ removes along with the objects that a list of steps deletes, read with two requests for each vhost."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from brokers.rabbitmq.operations.calls import OperationCalls, identify
from brokers.rabbitmq.operations.documents import why_not_restorable
from brokers.rabbitmq.operations.lookups import binding_key
from brokers.rabbitmq.operations.operation import Record, Step
from dashboard.queries.operations.effects import count_of, list_some


@dataclass(slots=True)
class SideEffects:
    """`bindings` and `exchanges` go although no step names them. `unrestorable` names what undo can't bring back."""

    bindings: list[Record] = field(default_factory=list)
    exchanges: list[str] = field(default_factory=list)
    unrestorable: list[str] = field(default_factory=list)

    def notes(self) -> Iterator[str]:
        """Yield a sentence for each kind of object."""
        if self.bindings:
            names = list_some([_binding_name(binding) for binding in self.bindings])
            yield f"This also deletes {count_of(len(self.bindings), 'binding')}: {names}."
        if self.exchanges:
            count = count_of(len(self.exchanges), "auto-delete exchange")
            yield f"RabbitMQ will also delete {count} with no bindings left: {list_some(self.exchanges)}."

    def undo_limit(self) -> str:
        """Return a sentence with a leading space about what undo can't restore, or ""."""
        return f" Undo can't restore binary arguments: {list_some(self.unrestorable)}." if self.unrestorable else ""


def find_side_effects(calls: OperationCalls, steps: Sequence[Step], effects: SideEffects | None = None) -> SideEffects:
    """Return what goes along with the objects that the steps delete, added to `effects`. Raises BrokerError."""
    by_vhost: dict[str, list[Step]] = defaultdict(list)
    for step in steps:
        if step.operation in {"queue.delete", "exchange.delete", "binding.delete"}:
            by_vhost[step.values["vhost"]].append(step)
    effects = effects or SideEffects()
    for vhost, own_steps in by_vhost.items():
        _add_vhost(effects, calls, vhost, own_steps)
    return effects


def _add_vhost(effects: SideEffects, calls: OperationCalls, vhost: str, steps: Sequence[Step]) -> None:
    exchanges = {row["name"]: row for row in calls.read("exchanges", vhost, disable_stats="true") or ()}
    bindings = {binding_key(row): row for row in calls.read("bindings", vhost) or () if row["source"]}
    attached: dict[tuple[str, str], list[str]] = defaultdict(list)
    for key, row in bindings.items():
        attached["exchange", row["source"]].append(key)
        attached[row["destination_type"], row["destination"]].append(key)
    named = {binding_key(identify(step)) for step in steps if step.operation == "binding.delete"}
    deleted = {(step.operation.partition(".")[0], step.values["name"]) for step in steps if "name" in step.values}
    outgoing = Counter(row["source"] for row in bindings.values())
    pending = [*sorted(named), *(key for end in sorted(deleted) for key in attached[end])]
    for key in pending:
        if (row := bindings.pop(key, None)) is None:
            continue
        if key not in named:
            effects.bindings.append(row)
        if why_not_restorable("binding", row):
            effects.unrestorable.append(f"binding {_binding_name(row)}")
        source = row["source"]
        outgoing[source] -= 1
        if (
            not outgoing[source]
            and exchanges.get(source, {}).get("auto_delete")
            and ("exchange", source) not in deleted
        ):
            deleted.add(("exchange", source))
            effects.exchanges.append(source)
            pending += attached["exchange", source]
    for kind, name in sorted(deleted):
        if kind == "exchange" and why_not_restorable(kind, exchanges.get(name, {})):
            effects.unrestorable.append(f"exchange {name}")


def _binding_name(binding: Record) -> str:
    return f"{binding['source']} → {binding['destination']}"
