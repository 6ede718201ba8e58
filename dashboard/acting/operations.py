"""Operations on a broker, and undoing them. Pages, API and jobs share these functions."""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from django.http import Http404

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.lookups import bindings_of_exchange
from brokers.rabbitmq.operations.operation import Operation, Right, Step, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from brokers.topology.definition_copies import whole_definitions
from dashboard.accounts import trail
from dashboard.accounts.audit import Act, Actor, ActOutcome, ActRefusedError, act, redacted
from dashboard.accounts.guards import Place, require
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.operation_rights import needs
from dashboard.accounts.rights import Role
from dashboard.acting import failures
from dashboard.acting.messages import refuse_while_replayed
from dashboard.queries.operations.queue_contents import queue_contents

# So many names stand in the audit trail.
IN_TRAIL: Final = 500
EMPTIES: Final = frozenset({"queue.purge", "queue.delete"})
# These are there or not: nobody can change their settings.
_UNCHANGEABLE: Final = frozenset({"queue", "exchange", "binding", "replica"})

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class OperationResult:
    """What an operation did. `entry_id` is its entry in the audit trail; `undoable`: `undo` takes it back."""

    entry_id: int
    sentence: str
    undoable: bool


def run(actor: Actor, broker: Broker, operation: Operation, entered: Mapping[str, Any]) -> OperationResult:
    """Do an operation. Takes its right on the vhost, or on the broker where it names none.

    Raises InvalidValuesError, RefusedError (403) and ActRefusedError.
    """
    values = with_reason(actor, operation.read(entered))
    with audited(actor, broker, operation.name, operation, values) as (done, calls):
        if operation.name in EMPTIES:
            refuse_while_replayed(broker, values["vhost"], values["name"])
        _refuse_own_user(broker, operation, values)
        before = calls.before(operation, values)
        undoable = keep_way_back(done, before.undo)
        calls.do(operation, values, before.record)
        done.sentence = operation.done.format_map(values)
        note_result(done, calls, before.undo if undoable else ())
    return OperationResult(done.entry_id, done.sentence, undoable)


@dataclass(frozen=True, slots=True)
class BatchResult(OperationResult):
    """What an operation did to several things. `failed` says of each that it failed at what was wrong."""

    failed: tuple[str, ...] = ()


def run_steps(actor: Actor, broker: Broker, action: str, vhost: str, steps: Sequence[Step]) -> BatchResult:
    """Do several operations: one entry in the audit trail, which undoes them together.

    All are in one vhost, or with an empty one anywhere on the broker. Takes the role administrator there. It ends at
    the first that fails, and says how far it got: what was done before can be undone. Raises RefusedError (403) and
    ActRefusedError.
    """
    if not steps:
        raise ActRefusedError("Nothing was ticked.")
    undo: list[Step] = []
    names = [f"{step.operation} {subject_of(step.values)}" for step in steps]
    problem = ""
    place = {"vhost": vhost, "name": f"{len(steps):,} changes"}
    with audited(actor, broker, action, _widest(steps), place, steps=names[:IN_TRAIL]) as (done, calls):
        completed = 0
        for step in steps:
            operation = OPERATIONS[step.operation]
            values = operation.read({**step.values, **({"vhost": vhost} if vhost else {})})
            try:
                _refuse_own_user(broker, operation, values)
                before = calls.before(operation, values)
                calls.do(operation, values, before.record)
            except (BrokerError, ActRefusedError) as error:
                why = failures.explain(actor.rights, broker, error) if isinstance(error, BrokerError) else str(error)
                problem = f" {operation.title}, {names[completed].partition(' ')[2]}: {why}"
                break
            # What was done last is undone first. The trail keeps no password, so a user's old one can't come back.
            undo[:0] = [back for back in before.undo if redacted(back.values) == back.values]
            completed += 1
        if not completed:
            raise ActRefusedError(problem.strip())
        undoable = keep_way_back(done, undo)
        note_result(done, calls, undo if undoable else ())
        done.sentence = f"{completed:,} of {len(steps):,} changes made.{problem}"
    return BatchResult(done.entry_id, done.sentence, undoable, (problem,) if problem else ())


def definitions_of(actor: Actor, broker: Broker, vhost: str) -> dict[str, Any]:
    """Return the definitions of a vhost, or with an empty one those of the broker with its users.

    Takes the role administrator there. Parameters are for administrators of the whole broker. Raises RefusedError (403)
    and ActRefusedError.
    """
    require(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.as_refusal(actor.rights, broker):
        definitions = (
            OperationCalls(acting_client(broker)).read("definitions", vhost) if vhost else whole_definitions(broker)
        )
    if definitions is None:
        raise ActRefusedError(f"{broker.name} has no vhost {vhost} now.")
    # URIs of shovels and upstreams have passwords, which may reach beyond the vhost.
    administers_broker = actor.rights.may(Role.ADMINISTRATOR, broker.pk)
    return {name: value for name, value in definitions.items() if administers_broker or name != "parameters"}


def _refuse_own_user(broker: Broker, operation: Operation, values: Mapping[str, Any]) -> None:
    """Raise ActRefusedError where a change could keep Warren from signing in."""
    if operation.kind == "user" and values["name"] in {broker.username, broker.acting_username}:
        raise ActRefusedError(f"Warren signs in as {values['name']}. Change this user under Access.")


def undo(actor: Actor, broker: Broker, entry_id: int) -> OperationResult:
    """Undo an operation by its entry in the audit trail, once. Takes the right of each step that this needs.

    It deletes no queue or exchange that is in use, and overwrites no later change.
    Raises Http404 where the person sees no such entry, RefusedError (403) and ActRefusedError.
    """
    entry = trail.visible(actor.rights).filter(broker=broker, pk=entry_id).first()
    if entry is None:
        raise Http404("There is no such entry, or none that you may see.")
    steps = [Step(step["operation"], step["values"]) for step in entry.intent.get("undo", ())]
    # One that was cancelled did a part of it.
    if not steps or entry.outcome not in {ActOutcome.DONE, ActOutcome.CANCELLED}:
        raise ActRefusedError("There is nothing to undo.")
    if AuditEntry.objects.filter(intent__undoes=entry.pk, outcome=ActOutcome.DONE).exists():
        raise ActRefusedError("This was undone already.")
    first = OPERATIONS[steps[0].operation]
    # An act on the whole broker is undone by whoever may act there, whichever vhost its first step is in.
    place = {**first.read(steps[0].values), "vhost": entry.vhost}
    with audited(actor, broker, f"{entry.action}.undo", _widest(steps), place, undoes=entry.pk) as (done, calls):
        if "result" in entry.intent and entry.intent["result"] != _settings_digest(calls, steps):
            raise ActRefusedError("Somebody has changed this since. Nothing was undone, so their change stays.")
        for step in steps:
            _refuse_loss(broker, calls, step, steps)
        for step in steps:
            operation = OPERATIONS[step.operation]
            values = operation.read(step.values)
            record = calls.record(operation, values)
            if record is not None or not operation.deletes:
                calls.do(operation, values, record)
        done.sentence = f"Undone: {first.done.format_map(first.read(steps[0].values))}"
        if len(steps) > 1:
            done.sentence += f" {len(steps) - 1:,} more step{'s' if len(steps) > 2 else ''} followed."
        if "after_undo" in entry.intent:
            done.sentence += f" {entry.intent['after_undo']}"
    return OperationResult(done.entry_id, done.sentence, undoable=False)


def _widest(steps: Sequence[Step]) -> Operation:
    """Return the operation that takes the widest right: it decides who may do them all."""
    operations = (OPERATIONS[step.operation] for step in steps)
    return max(operations, key=lambda operation: operation.right is Right.MANAGE_BROKER)


def _refuse_loss(broker: Broker, calls: OperationCalls, step: Step, steps: Sequence[Step]) -> None:
    """Raise ActRefusedError where one of some steps would delete a queue or exchange that has come into use."""
    operation = OPERATIONS[step.operation]
    if operation.name == "exchange.delete":
        own = {subject_of(other.values) for other in steps if other.operation == "binding.delete"}
        if any(subject_of(binding.values) not in own for binding in bindings_of_exchange(calls.read, step.values)):
            raise ActRefusedError(
                f"Exchange {step.values['name']} has bindings by now. Nothing was undone. Delete it on its page."
            )
    queue = calls.record(operation, step.values) if operation.loses_messages else None
    if queue is not None and not queue_contents(broker, queue).is_unused:
        raise ActRefusedError(
            f"Queue {queue['name']} may have messages or consumers by now. Nothing was undone. Delete it on its page."
        )


def note_result(done: Act, calls: OperationCalls, way_back: Sequence[Step]) -> None:
    """Note how an act left the settings that undoing it would overwrite."""
    try:
        if way_back:
            done.note(result=_settings_digest(calls, way_back))
    except BrokerError as error:
        # The act itself was done.
        logger.warning("Undoing entry %s will not notice later changes: %s", done.entry_id, error.sentence)


def _settings_digest(calls: OperationCalls, steps: Sequence[Step]) -> str:
    """Return a digest of the present settings of what some steps are about, without passwords."""
    settings = []
    for step in steps:
        operation = OPERATIONS[step.operation]
        if operation.kind not in _UNCHANGEABLE:
            values = operation.read(step.values)
            record = calls.record(operation, values)
            setter = OPERATIONS.get(operation.undo, operation) if operation.deletes else operation
            settings.append(record and setter.values_of(record, values))
    return hashlib.sha256(json.dumps(redacted(settings), sort_keys=True).encode()).hexdigest()


@contextmanager
def audited(
    actor: Actor, broker: Broker, action: str, operation: Operation, values: Mapping[str, Any], **more: Any
) -> Iterator[tuple[Act, OperationCalls]]:
    """Run an audited operation. What the broker refuses becomes a sentence for the person."""
    with (
        failures.as_refusal(actor.rights, broker),
        act(
            actor,
            action,
            **needs(operation),
            broker=broker,
            vhost=values.get("vhost", ""),
            also=Place(broker) if operation.right is Right.MANAGE_BROKER else None,
            subject=subject_of(values),
            intent={"values": dict(values), **more},
        ) as done,
    ):
        yield done, OperationCalls(acting_client(broker))


def with_reason(actor: Actor, values: dict[str, Any]) -> dict[str, Any]:
    """Return values in which a reason that is left empty says who did it."""
    return (
        {**values, "reason": values["reason"] or f"Closed in Warren by {actor.who}"} if "reason" in values else values
    )


def keep_way_back(done: Act, undo: Sequence[Step]) -> bool:
    """Write into the audit trail what would undo the operation, before it is done; tell whether it can be."""
    steps = [{"operation": step.operation, "values": step.values} for step in undo]
    # The trail keeps no secret and no very long text: without these nothing can be brought back as it was.
    if not steps or redacted(steps) != steps:
        return False
    done.note(undo=steps)
    return True
