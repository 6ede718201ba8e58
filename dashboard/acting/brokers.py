"""Acts on Warren's list of brokers: add, edit, test, pause, resume, remove.

Each checks the right and writes the audit trail by `dashboard.accounts.audit.act`; what is entered has been checked by
`broker_form.problems` before.
"""

from __future__ import annotations

import time

from django.db import transaction

from brokers.alerts import rule_storage
from brokers.registry import services
from brokers.registry.credentials import SECRETS, SealedError, Secrets
from brokers.registry.models import Broker
from brokers.registry.settings import COLUMNS, BrokerInput, input_of
from brokers.series.read import history_starts_ms
from brokers.topology.models import DefinitionsCopy
from dashboard import formats
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import Place, require
from dashboard.accounts.rights import Role
from dashboard.acting import broker_form as form
from dashboard.acting import connection
from dashboard.acting.archive import count_archived
from dashboard.acting.connection import FirstAnswer, StepReport, steps_of
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview, describe_messages


def stored(broker: Broker) -> tuple[BrokerInput, str]:
    """Return a broker's settings; where its secrets can't be opened without them, and the sentence that says why."""
    try:
        return input_of(broker), ""
    except SealedError as error:
        return input_of(broker, Secrets()), str(error)


def add(actor: Actor, entered: form.EnteredBroker) -> Broker:
    """Add a broker. Raises RefusedError, and InvalidBrokerError where the input can't be taken."""
    settings = entered.broker
    with act(
        actor,
        "broker.add",
        needs=Role.ADMINISTRATOR,
        subject=settings.name,
        intent={"name": settings.name, "address": settings.management_url, "user": settings.username},
    ) as done:
        broker = services.add(settings)
        done.sentence = f"{broker.name} is polled every {broker.cadence_s} s."
    return broker


def edit(actor: Actor, broker: Broker, entered: form.EnteredBroker, before: BrokerInput) -> Broker:
    """Store what was entered about a broker. A new address takes an administrator of all brokers.

    Raises RefusedError, and InvalidBrokerError.
    """
    settings = entered.broker
    changed = sorted(name for name in (*COLUMNS, *SECRETS) if getattr(before, name) != getattr(settings, name))
    with act(
        actor,
        "broker.edit",
        needs=Role.ADMINISTRATOR,
        broker=broker,
        subject=broker.name,
        intent={"fields": changed, "address": settings.management_url},
        also=Place() if form.goes_elsewhere(before, settings) else None,
    ) as done:
        with transaction.atomic():
            edited = services.edit(broker.pk, settings, broker.revision)
            if edited.name != before.name:
                rule_storage.rename_broker(edited, before.name)
        done.sentence = "Saved." if changed else "Saved without changes."
    return edited


def test(
    actor: Actor, broker: Broker | None, entered: form.EnteredBroker, before: BrokerInput | None
) -> list[StepReport]:
    """Test the connection with what is entered, step by step, and change nothing.

    `before` is the broker as it is stored. A new address takes an administrator of all brokers: the steps tell what
    listens there. Raises RefusedError.
    """
    with act(
        actor,
        "broker.test",
        needs=Role.ADMINISTRATOR,
        broker=broker,
        subject=entered.broker.name,
        intent={"address": entered.broker.management_url},
        also=Place() if form.goes_elsewhere(before, entered.broker) else None,
    ) as done:
        steps = steps_of(entered.broker)
        bad = sum(step.state == "critical" for step in steps)
        done.sentence = f"{bad} of {len(steps)} steps failed." if bad else f"All {len(steps)} steps passed."
    return steps


def first_answer(actor: Actor, entered: form.EnteredBroker) -> FirstAnswer:
    """Sign in to a broker that is about to be added. Raises RefusedError."""
    with act(
        actor,
        "broker.test",
        needs=Role.ADMINISTRATOR,
        subject=entered.broker.name,
        intent={"address": entered.broker.management_url},
    ) as done:
        answer = connection.first_answer(entered.broker)
        done.sentence = "Sign-in failed." if answer.errors else "No response." if answer.silence else "Signed in."
    return answer


def pause(actor: Actor, broker: Broker) -> None:
    """Ask nothing of a broker from now on. Raises RefusedError."""
    with act(actor, "broker.pause", needs=Role.ADMINISTRATOR, broker=broker, subject=broker.name) as done:
        services.pause(broker.pk)
        done.sentence = "Paused polling."


def resume(actor: Actor, broker: Broker) -> None:
    """Poll a paused broker again. Raises RefusedError."""
    with act(actor, "broker.resume", needs=Role.ADMINISTRATOR, broker=broker, subject=broker.name) as done:
        services.resume(broker.pk)
        done.sentence = "Resumed polling."


def preview_removal(actor: Actor, broker: Broker) -> Preview:
    """Count what `remove` would delete. Raises RefusedError."""
    require(actor.rights, Role.ADMINISTRATOR)
    deleted = ["the stored credentials"]
    if began_ms := history_starts_ms(broker.pk):
        history = formats.duration(time.time() - began_ms / 1000)
        deleted.append(f"{history} of metric and event history")
    notes = [f"This deletes {' and '.join(deleted)}."]
    if backups := DefinitionsCopy.objects.filter(broker=broker).count():
        notes.append(f"{backups:,} nightly definitions backup{'s' * (backups != 1)} will also be deleted.")
    if grants := broker.grants.count():
        notes[0] += f" This also removes {grants:,} member role{'s' * (grants != 1)} on this broker."
    losses = count_archived(broker)
    if losses:
        notes.insert(0, "To keep the archived messages, replay them or return them to their queues first.")
    notes.append("To stop polling temporarily, pause the broker instead.")
    return Preview(
        Destructive.REMOVE_BROKER,
        (broker,),
        {},
        f"Remove {broker.name}",
        losses,
        typed=broker.name,
        notes=tuple(notes),
        undo="This can't be undone. Nothing changes in RabbitMQ, and the audit log is kept.",
    )


def remove(actor: Actor, broker: Broker, consent: Consent) -> None:
    """Remove a broker with its history and its archived messages. Requires an administrator of all brokers.

    Raises RefusedError, ConfirmationRequiredError and MoreThanConfirmedError.
    """
    intent = {"address": broker.management_url}
    with act(actor, "broker.remove", needs=Role.ADMINISTRATOR, subject=broker.name, intent=intent) as done:
        allowance = authorize(actor, preview_removal(actor, broker), consent)
        done.note(**allowance.for_audit())
        with transaction.atomic():
            # The lock keeps a job from archiving further messages between the count and the deletion.
            Broker.objects.select_for_update().filter(pk=broker.pk).first()
            losses = count_archived(broker)
            allowance.check(losses)
            services.remove(broker.pk)
        archived = sum(loss.messages or 0 for loss in losses)
        done.sentence = "Removed the broker with its history, credentials and member roles."
        if archived:
            done.sentence += f" Deleted {describe_messages(archived)} from the archive."
