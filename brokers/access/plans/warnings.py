"""Builds the warnings shown before a plan is applied."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from brokers.access.plans.edits import Edit
from brokers.access.plans.effects import Objects
from brokers.access.plans.steps import PlannedChange, may_narrow
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.core.severity import RANKS, Severity
from brokers.core.text.names import warn_about_hidden_characters
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.permissions.findings import format_name_list
from brokers.rabbitmq.permissions.model import AccessIndex

# The code of the warning that pruning affects a connected user whom the file doesn't mention.
UNLISTED_CONNECTED: Final = "unlisted_connected"
_ADMINISTRATOR: Final = "administrator"
# Tags that allow monitoring the whole broker.
_WATCHING: Final = frozenset({"monitoring", _ADMINISTRATOR})
_TAGS: Final = frozenset({"management", "policymaker", "impersonator", "protected", *_WATCHING})


class PlanWarning(msgspec.Struct, frozen=True):
    code: str
    severity: Severity
    says: str


@dataclass(frozen=True, slots=True)
class WarrenAccounts:
    """The users that Warren signs in as."""

    watching: str
    acting: str


def build_plan_warnings(
    steps: Sequence[PlannedChange],
    after: Records,
    access: AccessIndex,
    own: WarrenAccounts,
    deleted: Mapping[str, Objects],
) -> list[PlanWarning]:
    """Return the warnings for a plan, most severe first."""
    unsorted = [
        *_warn_about_warren_accounts(steps, after, own),
        *_warn_if_no_administrator_remains(steps, after),
        *_warn_about_new_administrators(steps),
        *_warn_about_irreversible_changes(steps, deleted),
        *_warn_about_zero_limits(steps),
        *_warn_about_unknown_tags(steps),
        *_warn_about_non_topic_exchanges(steps, access),
        *_warn_about_automatic_vhost_permissions(steps, own),
    ]
    return sorted(unsorted, key=lambda warning: RANKS[warning.severity])


def locks_out(warnings: Iterable[PlanWarning]) -> bool:
    """Return whether Warren or every administrator could lose access to the broker."""
    return any(one.code in {"own_user", "last_administrator"} and one.severity is Severity.CRITICAL for one in warnings)


def _warn_about_warren_accounts(
    steps: Sequence[PlannedChange], after: Records, own: WarrenAccounts
) -> Iterator[PlanWarning]:
    for step in steps:
        user, change = step.key.user, step.change
        if step.key.kind is not RecordKind.USER or user not in {own.watching, own.acting} or change.before is None:
            continue
        does = "monitor" if user == own.watching else "manage"
        if change.after is None:
            says = f"Warren signs in as {user}. If you delete this user, Warren can't {does} the broker."
            yield PlanWarning("own_user", Severity.CRITICAL, says)
            continue
        if step.password:
            says = (
                f"Warren signs in as {user}. Enter the new password in the broker settings right after you apply "
                "this plan."
            )
            yield PlanWarning("own_user", Severity.CRITICAL, says)
        tags = set(change.after["tags"])
        if user == own.acting and _ADMINISTRATOR in change.before["tags"] and _ADMINISTRATOR not in tags:
            says = f"Warren signs in as {user}. Without the administrator tag, Warren can't read or edit permissions."
            yield PlanWarning("own_user", Severity.CRITICAL, says)
        if user == own.watching and _WATCHING & set(change.before["tags"]) and not _WATCHING & tags:
            says = f"Warren signs in as {user}. Without the monitoring tag, Warren can't monitor this broker."
            yield PlanWarning("own_user", Severity.CRITICAL, says)
    # An administrator sees queues without permissions.
    sees = _ADMINISTRATOR in after.get(Key(RecordKind.USER, own.watching), {}).get("tags", ())
    closed = _list_vhosts_revoked_from_user(steps, own.watching)
    if closed and not sees:
        says = (
            f"Warren signs in as {own.watching}. "
            f"Without permissions, Warren can't see the queues in {format_name_list(closed)}."
        )
        yield PlanWarning("own_user", Severity.CRITICAL, says)
    if (own.acting != own.watching or sees) and (closed := _list_vhosts_revoked_from_user(steps, own.acting)):
        says = (
            f"Warren signs in as {own.acting}. "
            f"Without permissions, Warren can't move messages in {format_name_list(closed)}."
        )
        yield PlanWarning("own_user", Severity.WARNING, says)
    narrowed = sorted(
        step.key.vhost
        for step in steps
        if step.key.kind is RecordKind.PERMISSIONS
        and step.key.user == own.acting
        and may_narrow(step.change.before, step.change.after)
    )
    if narrowed:
        says = (
            f"Warren signs in as {own.acting}. With fewer permissions in {format_name_list(narrowed)}, Warren may be "
            "unable to handle messages or undo changes there."
        )
        yield PlanWarning("own_user", Severity.WARNING, says)


def _list_vhosts_revoked_from_user(steps: Sequence[PlannedChange], user: str) -> list[str]:
    """Return the vhosts that the user loses access to, not counting deleted vhosts."""
    gone = {step.key.vhost for step in steps if step.key.kind is RecordKind.VHOST and step.change.after is None}
    return sorted(
        step.key.vhost
        for step in steps
        if step.key.kind is RecordKind.PERMISSIONS
        and step.key.user == user
        and step.change.after is None
        and step.key.vhost not in gone
    )


def _warn_if_no_administrator_remains(steps: Iterable[PlannedChange], after: Records) -> Iterator[PlanWarning]:
    changes = (step.change for step in steps)
    took = [key.user for key, old, new in changes if _is_admin(key, old) and not _is_admin(key, new)]
    left = any(_is_admin(key, value) for key, value in after.items())
    if took and not left:
        says = (
            f"{format_name_list(took)} is the last administrator. "
            "After this change, you can manage users only with rabbitmqctl, which hosted brokers don't offer."
        )
        yield PlanWarning("last_administrator", Severity.CRITICAL, says)


def _warn_about_new_administrators(steps: Iterable[PlannedChange]) -> Iterator[PlanWarning]:
    for name in list_new_administrators(steps):
        says = (
            f"{name} becomes an administrator and can change everything on this broker, including its own permissions."
        )
        yield PlanWarning("new_administrator", Severity.CRITICAL, says)


def list_new_administrators(steps: Iterable[PlannedChange]) -> list[str]:
    changes = (step.change for step in steps)
    return [key.user for key, before, after in changes if _is_admin(key, after) and not _is_admin(key, before)]


def _is_admin(key: Key, value: Value | None) -> bool:
    return key.kind is RecordKind.USER and _ADMINISTRATOR in (value or {}).get("tags", ())


def _warn_about_irreversible_changes(
    steps: Iterable[PlannedChange], deleted: Mapping[str, Objects]
) -> Iterator[PlanWarning]:
    for vhost, objects in deleted.items():
        queues = sum(kind == "queue" for kind, _ in objects)
        rest = len(objects) - queues
        parts = [format_count_with_noun(queues, "queue") + " with all messages"] if queues else []
        parts += [format_count_with_noun(rest, "exchange")] if rest else []
        what = " and ".join(parts)
        effect = f"Deleting vhost “{vhost}” also deletes {what}" if parts else f"Vhost “{vhost}” has no queues"
        says = f"{effect}. Undo recreates the vhost, but not its contents."
        yield PlanWarning("vhost_deleted", Severity.CRITICAL, says)
    users = [step.key.user for step in steps if step.key.kind is RecordKind.USER and step.change.after is None]
    if users:
        says = f"Deleting {format_name_list(users)} closes their connections. Undo generates a new password."
        yield PlanWarning("user_deleted", Severity.WARNING, says)
    changed = [step.key.user for step in steps if step.password and step.change.before is not None]
    if changed:
        says = f"The old password of {format_name_list(changed)} stops working. Undo can't restore it."
        yield PlanWarning("password_changed", Severity.WARNING, says)


def warn_about_new_names(steps: Iterable[PlannedChange]) -> Iterator[PlanWarning]:
    for step in steps:
        is_new = step.key.kind in {RecordKind.USER, RecordKind.VHOST} and step.change.before is None
        if is_new and (says := warn_about_hidden_characters(step.key.kind, step.key.user or step.key.vhost)):
            yield PlanWarning("hidden_characters", Severity.WARNING, says)


def warn_about_copies(edits: Iterable[Edit], after: Records) -> Iterator[PlanWarning]:
    """Warn of the copied topic permissions that RabbitMQ expands with the user's name."""
    copies = {edit.new_user: edit.user for edit in edits if edit.new_user}
    for key, value in after.items():
        is_copy = key.user in copies and key.kind is RecordKind.TOPIC_PERMISSIONS
        if is_copy and any("{username}" in pattern for pattern in value.values()):
            says = (
                f"The topic permissions on {key.exchange} in {key.vhost} contain {{username}}, so {key.user} "
                f"gets other routing keys than {copies[key.user]}."
            )
            yield PlanWarning("username_variable", Severity.WARNING, says)


def _warn_about_zero_limits(steps: Iterable[PlannedChange]) -> Iterator[PlanWarning]:
    for step in steps:
        zero = [name for name, value in (step.change.after or {}).items() if value == 0]
        if (
            step.key.kind in {RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS}
            and zero
            and step.change.before != step.change.after
        ):
            who = step.key.user or f"vhost {step.key.vhost}"
            what = " and ".join(name.removeprefix("max-") for name in zero)
            yield PlanWarning("limit_zero", Severity.WARNING, f"A limit of 0 blocks all new {what} for {who}.")


def _warn_about_unknown_tags(steps: Iterable[PlannedChange]) -> Iterator[PlanWarning]:
    for step in steps:
        if step.key.kind is RecordKind.USER and step.change.after is not None:
            strange = sorted({*step.change.after["tags"]} - {*(step.change.before or {}).get("tags", ())} - _TAGS)
            if strange:
                says = (
                    f"RabbitMQ has no tag {format_name_list(strange)}, so it grants {step.key.user} no permissions. "
                    "Valid tags: "
                )
                yield PlanWarning("unknown_tag", Severity.WARNING, f"{says}{', '.join(sorted(_TAGS))}.")


def _warn_about_non_topic_exchanges(steps: Iterable[PlannedChange], access: AccessIndex) -> Iterator[PlanWarning]:
    for step in steps:
        key = step.key
        if key.kind is RecordKind.TOPIC_PERMISSIONS and step.change.after is not None and key.exchange:
            exchange = access.get_exchange(key.vhost, key.exchange)
            if exchange is None or exchange.type != "topic":
                what = "there is no such exchange" if exchange is None else f"it is a {exchange.type} exchange"
                says = f"Topic permissions on {key.exchange} in {key.vhost} have no effect: {what}."
                yield PlanWarning("no_topic_exchange", Severity.NOTICE, says)


def _warn_about_automatic_vhost_permissions(
    steps: Iterable[PlannedChange], own: WarrenAccounts
) -> Iterator[PlanWarning]:
    vhosts = [step.key.vhost for step in steps if step.follows and step.change.before is None and step.change.after]
    if vhosts:
        says = (
            f"RabbitMQ automatically grants {own.acting} full permissions in {format_name_list(vhosts)}, because "
            "Warren creates vhosts as that user."
        )
        yield PlanWarning("creator", Severity.NOTICE, says)
