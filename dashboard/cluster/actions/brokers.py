"""Audited actions on brokers: add, edit, test, pause, resume and remove.

Callers must validate submitted settings first.
"""

from dataclasses import replace

from django.db import transaction

from brokers.alerts.rules import rule_storage
from brokers.core import clock
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.core.units.plurals import format_count_with_noun, format_message_count
from brokers.metrics.series.read import find_history_start_ms
from brokers.registry import services
from brokers.registry.credentials import SECRETS, DecryptionError, Secrets
from brokers.registry.models import Broker
from brokers.registry.settings import COLUMNS, BrokerInput, load_broker_settings
from brokers.teams import storage as team_storage
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import PermissionTarget, require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import broker_form as form
from dashboard.cluster.actions import connection_test as connection
from dashboard.cluster.actions.connection_test import SignInResult, StepReport, run_connection_test_with_deadline
from dashboard.cluster.queries.own_objects import fetch_own_objects
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.messages.actions.archive import count_archived_messages_per_queue


def load_settings(broker: Broker) -> tuple[BrokerInput, str]:
    """Return a broker's settings and "". If the secrets can't be decrypted, return the rest and the error message."""
    try:
        return load_broker_settings(broker), ""
    except DecryptionError as error:
        return load_broker_settings(broker, Secrets()), str(error)


def add_broker(actor: Actor, entered: form.SubmittedBrokerSettings) -> Broker:
    """Add a broker. Raises RefusedError, and InvalidBrokerError if the settings are invalid."""
    settings = entered.broker
    with act(
        actor,
        "broker.add",
        needs=Role.ADMINISTRATOR,
        subject=settings.name,
        intent={"name": settings.name, "address": settings.management_url, "user": settings.username},
    ) as done:
        broker = services.add_broker(settings)
        done.detail = f"{broker.name} is polled every {broker.cadence_s} s."
    return broker


def edit_broker(actor: Actor, broker: Broker, entered: form.SubmittedBrokerSettings, before: BrokerInput) -> Broker:
    """Save a broker's edited settings.

    Adding or changing a URL requires the administrator role on all brokers. Raises RefusedError and InvalidBrokerError.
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
        also=PermissionTarget() if form.has_new_url(before, settings) else None,
    ) as done:
        with transaction.atomic():
            edited = services.edit_broker(broker.pk, settings, broker.revision)
            if edited.name != before.name:
                rule_storage.rename_broker_in_rules(edited, before.name)
                team_storage.update_teams_for_renamed_broker(before.name, edited.name)
        old, new = ({name: getattr(version, name) for name in changed} for version in (before, settings))
        done.record_change(old, new)
        done.detail = "Saved." if changed else "Saved without changes."
    return edited


def check_connection(
    actor: Actor, broker: Broker | None, entered: form.SubmittedBrokerSettings, before: BrokerInput | None
) -> list[StepReport]:
    """Test the connection with the submitted settings, without saving them.

    Testing a URL that isn't in the stored settings (`before`) requires the administrator role on all brokers, because
    the results reveal which service is listening at that URL. Raises RefusedError.
    """
    with act(
        actor,
        "broker.test",
        needs=Role.ADMINISTRATOR,
        broker=broker,
        subject=entered.broker.name,
        intent={"address": entered.broker.management_url},
        also=PermissionTarget() if form.has_new_url(before, entered.broker) else None,
    ) as done:
        steps = run_connection_test_with_deadline(entered.broker)
        bad = sum(step.state == "critical" for step in steps)
        done.detail = f"{bad} of {len(steps)} steps failed." if bad else f"All {len(steps)} steps passed."
    return steps


def check_broker_credentials(actor: Actor, entered: form.SubmittedBrokerSettings) -> SignInResult:
    """Test the submitted credentials before a broker is added. Raises RefusedError."""
    with act(
        actor,
        "broker.test",
        needs=Role.ADMINISTRATOR,
        subject=entered.broker.name,
        intent={"address": entered.broker.management_url},
    ) as done:
        answer = connection.try_sign_in(entered.broker)
        done.detail = "Sign-in failed." if answer.errors else "No response." if answer.silence else "Signed in."
    return answer


def pause_broker(actor: Actor, broker: Broker) -> None:
    """Stop sending requests to a broker. Raises RefusedError."""
    with act(actor, "broker.pause", needs=Role.ADMINISTRATOR, broker=broker, subject=broker.name) as done:
        services.pause_broker(broker.pk)
        done.detail = "Paused polling."


def resume_broker(actor: Actor, broker: Broker) -> None:
    """Resume polling a paused broker. Raises RefusedError."""
    with act(actor, "broker.resume", needs=Role.ADMINISTRATOR, broker=broker, subject=broker.name) as done:
        services.resume_broker(broker.pk)
        done.detail = "Resumed polling."


def preview_removal(actor: Actor, broker: Broker) -> Preview:
    """Summarize what removing a broker would delete in Warren, and leave on the broker. Raises RefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR)
    preview = _preview_deleted_data(broker)
    listed = fetch_own_objects(broker)
    notes = list(preview.notes)
    if listed.objects:
        notes.append(
            f"Warren leaves {format_count_with_noun(len(listed.objects), 'object')} on the broker, and its policies "
            "no longer get your changes. To clean up first, open Warren’s objects in the broker’s settings."
        )
    leftovers = filter(None, [listed.caveat, *map(str, listed.objects)])
    return replace(preview, notes=tuple(notes), leftovers=tuple(leftovers))


def _preview_deleted_data(broker: Broker) -> Preview:
    deleted = ["the stored credentials"]
    if began_ms := find_history_start_ms(broker.pk):
        history = formats.format_duration(clock.now_s() - began_ms / 1000)
        deleted.append(f"{history} of metric and event history")
    notes = [f"This deletes {' and '.join(deleted)}."]
    if backups := DefinitionsCopy.objects.filter(broker=broker).count():
        notes.append(f"{format_count_with_noun(backups, 'nightly definitions backup')} will also be deleted.")
    if grants := broker.grants.count():
        notes[0] += f" It also removes {format_count_with_noun(grants, 'role assignment')}."
    losses = count_archived_messages_per_queue(broker)
    if losses:
        notes.insert(0, "To keep the archived messages, replay them or return them to their queues first.")
    if reviews := broker.access_reviews.count():
        notes.insert(
            0, f"This deletes {format_quantity(reviews, 'access review')}. Export any reports that you need first."
        )
    notes.append("To stop polling temporarily, pause the broker instead.")
    return Preview(
        DestructiveAction.REMOVE_BROKER,
        (broker,),
        {"reviews": reviews},
        f"Remove {broker.name}",
        losses,
        typed=broker.name,
        notes=tuple(notes),
        undo="This can't be undone. Nothing changes in RabbitMQ, and the audit log is kept.",
        always=bool(reviews),
    )


def remove_broker(actor: Actor, broker: Broker, consent: Consent) -> None:
    """Remove a broker with its history and its archived messages. Requires an administrator of all brokers.

    Raises RefusedError, ConfirmationRequiredError and MoreThanConfirmedError.
    """
    intent = {"address": broker.management_url}
    with act(actor, "broker.remove", needs=Role.ADMINISTRATOR, subject=broker.name, intent=intent) as done:
        preview = _preview_deleted_data(broker)
        if preview.always and not consent.token:
            # An expected number of messages doesn't cover the reviews, which the first note describes.
            raise ConfirmationRequiredError(preview, preview.notes[0])
        allowance = require_confirmation(actor, preview, consent)
        done.add_details(**allowance.to_audit_log_details())
        with transaction.atomic():
            # The lock keeps a job from archiving further messages between the count and the deletion.
            Broker.objects.select_for_update().filter(pk=broker.pk).first()
            losses = count_archived_messages_per_queue(broker)
            allowance.check_losses_within_limits(losses)
            reviews = broker.access_reviews.count()
            services.remove_broker(broker.pk)
        archived = sum(loss.messages or 0 for loss in losses)
        done.detail = "Removed the broker with its history, credentials and member roles."
        if archived:
            done.detail += f" Deleted {format_message_count(archived)} from the archive."
        if reviews:
            done.detail += f" Deleted {format_quantity(reviews, 'access review')}."
