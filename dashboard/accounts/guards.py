"""Permission checks for views: 404 for objects that the user can't see, 403 for forbidden actions.

The 403 and 404 pages show the exception's message.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Concatenate

from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest
from django.http.response import HttpResponseBase

from brokers.access.models import Plan
from brokers.jobs.queue_owners import find_team_id
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName, Rights, Role, get_request_rights


@dataclass(frozen=True, slots=True)
class PermissionTarget:
    """Where a permission is required. An empty `vhost` means the whole broker, and no `broker` means all brokers."""

    broker: Broker | None = None
    vhost: str = ""
    queue: QueueName = None


class RefusedError(PermissionDenied):
    """The user lacks a required role or permission. Django responds with 403 and shows the message."""


# The opening words of the error message for each missing permission.
_DOING = {
    Permission.PEEK: "Peeking at messages",
    Permission.REPLAY: "Replaying, archiving or publishing messages",
    Permission.PURGE: "Purging messages",
    Permission.CLOSE: "Closing connections",
    Permission.REVEAL: "Revealing masked data",
}


def _describe_team_limit(broker: Broker, vhost: str, queue: QueueName) -> str:
    owner_id = find_team_id(broker.pk, vhost, queue) if isinstance(queue, str) else None
    owner = Team.objects.filter(pk=owner_id or 0).first()
    ask = f"team {owner.name}, which owns {queue}, or an administrator" if owner else "an administrator"
    return f"Your role covers only the messages and problems of your team’s queues. Ask {ask}."


def describe_missing_role(
    rights: Rights, role: Role, broker: Broker | None = None, vhost: str = "", queue: QueueName = None
) -> str:
    if broker and rights.has_role(role, broker.pk, vhost, ANY_QUEUE):
        return _describe_team_limit(broker, vhost, queue)
    where, have = _describe_broker_and_vhost(rights, broker, vhost), _describe_current_role(rights, broker, vhost)
    return f"This requires the {role.value} role {where}. {have} Ask an administrator for access."


def describe_missing_permission(
    rights: Rights, permission: Permission, broker: Broker | None = None, vhost: str = "", queue: QueueName = None
) -> str:
    if broker and rights.has_permission(permission, broker.pk, vhost, ANY_QUEUE):
        return _describe_team_limit(broker, vhost, queue)
    has = rights.get_role(broker.pk if broker else None, vhost or None)
    have = "" if has == Role.OPERATOR else f"{_describe_current_role(rights, broker, vhost)} "
    doing = f"{_DOING[permission]} {_describe_broker_and_vhost(rights, broker, vhost)}"
    return (
        f"{doing} requires the operator role with the “{permission.label}” permission. {have}"
        "An administrator can grant the permission in Settings › Members."
    )


def build_broker_not_found_error() -> Http404:
    """Return the 404 error for a missing or hidden broker. Both cases look the same to the user."""
    return Http404("This broker doesn't exist, or you don't have access to it.")


def get_broker_or_404(rights: Rights, broker_id: int) -> Broker:
    """Return a broker, or raise Http404 if it doesn't exist or the user can't see it."""
    broker = Broker.objects.filter(pk=broker_id).first() if rights.can_see_broker(broker_id) else None
    if broker is None:
        raise build_broker_not_found_error()
    return broker


def get_broker_and_require_role(rights: Rights, broker_id: int, role: Role) -> Broker:
    """Return a broker on which the user has the role. Raises Http404 or RefusedError (403)."""
    broker = get_broker_or_404(rights, broker_id)
    require_role(rights, role, broker)
    return broker


def get_plan_or_404(broker: Broker, plan_id: int) -> Plan:
    plan = Plan.objects.select_related("broker", "job").filter(broker=broker, pk=plan_id).first()
    if plan is None:
        raise Http404("This plan doesn't exist.")
    return plan


def require_vhost_access(rights: Rights, broker: Broker, vhost: str) -> None:
    """Raise Http404 if the user can't see the vhost, as if it didn't exist."""
    if not rights.can_see_vhost(broker.pk, vhost):
        raise Http404(f"This vhost doesn't exist on {broker.name}, or you don't have access to it.")


def require_role(
    rights: Rights, role: Role, broker: Broker | None = None, vhost: str = "", queue: QueueName = None
) -> None:
    """Raise RefusedError (403) unless the user has the role on the given broker, vhost or queue.

    If the user can't even see the broker or vhost, raise Http404 instead. Omit `vhost` to require the role on the whole
    broker, and omit `broker` to require it on all brokers.
    """
    if rights.has_role(role, broker.pk if broker else None, vhost or None, queue):
        return
    _require_broker_and_vhost_access(rights, broker, vhost)
    raise RefusedError(describe_missing_role(rights, role, broker, vhost, queue))


def require_permission(
    rights: Rights, permission: Permission, broker: Broker | None = None, vhost: str = "", queue: QueueName = None
) -> None:
    """Like `require_role`, but for a permission."""
    if rights.has_permission(permission, broker.pk if broker else None, vhost or None, queue):
        return
    _require_broker_and_vhost_access(rights, broker, vhost)
    raise RefusedError(describe_missing_permission(rights, permission, broker, vhost, queue))


def _require_broker_and_vhost_access(rights: Rights, broker: Broker | None, vhost: str) -> None:
    if broker is not None and not rights.can_see_broker(broker.pk):
        raise build_broker_not_found_error()
    if broker is not None and vhost:
        require_vhost_access(rights, broker, vhost)


def _describe_broker_and_vhost(rights: Rights, broker: Broker | None, vhost: str) -> str:
    if broker is None:
        return "on all brokers"
    if not (rights.can_see_vhost(broker.pk, vhost) if vhost else rights.can_see_broker(broker.pk)):
        return "on a broker or vhost that you can't access"
    if vhost:
        return f"on vhost {vhost} of {broker.name}"
    return f"on {broker.name}" if rights.can_see_whole_broker(broker.pk) else f"on all vhosts of {broker.name}"


def _describe_current_role(rights: Rights, broker: Broker | None, vhost: str) -> str:
    has = rights.get_role(broker.pk if broker else None, vhost or None)
    return f"Your role is {has.value}." if has else "You don't have this role."


def require_global_admin[**P](
    view: Callable[Concatenate[HttpRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Restrict a view to administrators of all brokers. Other users get a 403 response."""

    @wraps(view)
    def wrapper(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        require_role(get_request_rights(request), Role.ADMINISTRATOR)
        return view(request, *args, **kwargs)

    return wrapper
