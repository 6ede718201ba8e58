"""Finds the members, service accounts and API tokens that can perform an operation through Warren.

Two checks must pass: Warren's check of the member's role, and RabbitMQ's check of Warren's management user.
"""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

import msgspec
from django.utils.text import capfirst

from brokers.access.analysis.index import PermissionIndex
from brokers.core.text.wording import join_as_english_list
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.models import Broker
from dashboard.access.queries.routing_keys import check_routing_key_restriction
from dashboard.access.queries.visible_permissions import VisibleAccess
from dashboard.accounts.models import User
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.principals import Principal, load_principals
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName, Rights, Role

MEMBERS_HIDDEN: Final = (
    "Warren’s members, service accounts and API tokens may also have access, but aren’t listed. "
    "Only an administrator of all brokers can see them."
)
EDIT_PERMISSIONS: Final = "permissions.edit"
KIND_LABELS: Final = {"member": "Warren member", "service_account": "Service account", "token": "API token"}
# Warren runs these operations over AMQP, for a member who has any of the listed permissions.
_MESSAGE_PERMISSIONS: Final[Mapping[str, tuple[Permission, ...]]] = {
    "connect": (Permission.PEEK, Permission.REPLAY),
    "basic.consume": (Permission.PEEK, Permission.REPLAY),
    "basic.get": (Permission.PEEK, Permission.REPLAY),
    "basic.publish": (Permission.REPLAY,),
}
_BINDING_OPERATIONS: Final = {"bind": "binding.add", "unbind": "binding.delete"}
Decide = Callable[[PermissionIndex, Question], bool | None]


@dataclass(frozen=True, slots=True)
class Action:
    """An operation, and the vhosts in which RabbitMQ doesn't refuse it to the management user."""

    label: str
    operation: str
    vhosts: Sequence[str]
    is_certain: bool = True
    queue: QueueName = ANY_QUEUE


class AllowedPrincipal(msgspec.Struct, frozen=True):
    """An account or token, with the labels of the actions that it can run. Closed reviews store this struct."""

    kind: Literal["member", "service_account", "token"]
    account: str
    token: str
    can: tuple[str, ...]
    why: str
    is_certain: bool

    @property
    def name(self) -> str:
        return f"{self.account} / {self.token}" if self.kind == "token" else self.account

    @property
    def kind_label(self) -> str:
        return KIND_LABELS[self.kind]


class WarrenAccess(msgspec.Struct, frozen=True):
    """Who has access through Warren. `principals` is None if the list is hidden or wasn't recorded."""

    principals: tuple[AllowedPrincipal, ...] | None
    note: str


def decide_for_any_routing_key(index: PermissionIndex, question: Question) -> bool | None:
    """Return whether an operation is allowed. If the question has no routing key, one allowed key is enough."""
    return (check_routing_key_restriction(index, question) or decide_access(index.access, question)).allowed


def check_access_through_warren(
    visible: VisibleAccess,
    questions: Mapping[str, Question],
    decide: Decide = decide_for_any_routing_key,
    principals: Sequence[Principal] | None = None,
) -> WarrenAccess:
    """Return who can run any of the operations in `questions`, whose keys are verbs such as "purge".

    Pass `principals` to load them only once for many checks.
    """
    if not visible.sees_members:
        return WarrenAccess(None, MEMBERS_HIDDEN)
    broker, actions = visible.broker, []
    for label, question in questions.items():
        user = find_management_user(broker, visible.index.access.users, question.operation)
        allowed = decide(visible.index, msgspec.structs.replace(question, user=user)) if user else None
        vhosts = () if allowed is False else (question.vhost,)
        actions.append(Action(label, question.operation, vhosts, allowed is not None, question.queue or ANY_QUEUE))
    return build_warren_access(broker, actions, load_principals(broker.pk) if principals is None else principals)


def find_management_user(broker: Broker, internal_users: Container[str], operation: str) -> str | None:
    """Return the RabbitMQ user as which Warren runs an operation, or None if that user's permissions are unknown."""
    if broker.amqp_external and operation in _MESSAGE_PERMISSIONS:
        return None  # RabbitMQ derives the user from the client certificate.
    user = broker.acting_username or broker.username
    return user if user in internal_users else None


def build_warren_access(broker: Broker, actions: Sequence[Action], principals: Iterable[Principal]) -> WarrenAccess:
    """Return the principals that can run any of the actions, with a note about the management user."""
    user = broker.acting_username or broker.username
    note = f"Warren acts as the RabbitMQ user {user}." if user else "Warren signs in to RabbitMQ with a token."
    if refused := [action.label for action in actions if not action.vhosts]:
        note += (
            f" RabbitMQ doesn’t allow that user to {join_as_english_list(refused, 'or')} here. "
            "The broker’s administrators in Warren can change that user’s permissions."
        )
    if unknown := [action.label for action in actions if not action.is_certain]:
        note += f" Warren can’t determine whether RabbitMQ allows Warren to {join_as_english_list(unknown, 'or')}."
    return WarrenAccess(tuple(filter(None, (_check_principal(one, broker.pk, actions) for one in principals))), note)


def _check_principal(principal: Principal, broker_id: int, actions: Sequence[Action]) -> AllowedPrincipal | None:
    allowed = [
        (action, grant)
        for action in actions
        for grant, rights in principal.grants
        if _is_allowed(rights, action, broker_id)
    ]
    if not allowed:
        return None
    why = [f"{capfirst(grant)}." for grant in dict.fromkeys(grant for _, grant in allowed)]
    if token := principal.token:
        expiry = f"expires {token.expires_at:%Y-%m-%d}" if token.expires_at else "never expires"
        why.append(f"Token scope: {token.restrictions_label or 'unrestricted'}; {expiry}.")
    return AllowedPrincipal(
        kind="token" if token else "service_account" if principal.user.kind == User.Kind.SERVICE else "member",
        account=principal.user.username,
        token=token.name if token else "",
        can=tuple(dict.fromkeys(action.label for action, _ in allowed)),
        why=" ".join((principal.precondition, *why)).strip(),
        is_certain=not principal.precondition and all(action.is_certain for action, _ in allowed),
    )


def _is_allowed(rights: Rights, action: Action, broker_id: int) -> bool:
    # `rights` holds a single grant, which gives the same permissions in each of its vhosts.
    vhost = next(filter(rights.build_vhost_predicate_for_role(broker_id), action.vhosts), None)
    if vhost is None:
        return False
    if action.operation == EDIT_PERMISSIONS:
        return rights.has_role(Role.ADMINISTRATOR, broker_id)
    if permissions := _MESSAGE_PERMISSIONS.get(action.operation):
        return any(rights.has_permission(permission, broker_id, vhost, action.queue) for permission in permissions)
    name = _BINDING_OPERATIONS.get(action.operation.partition(".")[2], action.operation)
    return can_run_operation(rights, OPERATIONS[name], broker_id, vhost, action.queue)
