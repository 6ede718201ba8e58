"""Checks that views begin with: what a person does not see does not exist (404), what they may not do says why (403).

403 and 404 pages show the exception's sentence.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Concatenate, ParamSpec

from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest
from django.http.response import HttpResponseBase

from brokers.access.models import Plan
from brokers.alerts.models import Rule
from brokers.registry.models import Broker
from dashboard.accounts.rights import Power, Rights, Role, rights_for

P = ParamSpec("P")


@dataclass(frozen=True, slots=True)
class Place:
    """What a right is needed on: a vhost of a broker, with `vhost` empty the whole broker, without one all brokers."""

    broker: Broker | None = None
    vhost: str = ""


class RefusedError(PermissionDenied):
    """The person's role does not reach. The message is a sentence for them; Django answers 403 with it."""


# What a power lets a person do, to begin a sentence.
_DOING = {
    Power.LOOK: "Peeking at messages",
    Power.REPLAY: "Replaying messages",
    Power.PURGE: "Purging messages",
    Power.CLOSE: "Closing connections",
}


def refusal(rights: Rights, role: Role, broker: Broker | None = None, vhost: str = "") -> str:
    """Return the sentence for a role that is missing: what is needed where, and what the person has."""
    where, have = _where(rights, broker, vhost), _have(rights, broker, vhost)
    return f"This requires the {role.value} role {where}. {have} Ask an administrator for access."


def power_refusal(rights: Rights, power: Power, broker: Broker | None = None, vhost: str = "") -> str:
    """Return the sentence for a power that is missing: what is needed where, what the person has, who can grant it."""
    has = rights.role_on(broker.pk if broker else None, vhost or None)
    have = "" if has == Role.OPERATOR else f"{_have(rights, broker, vhost)} "
    doing = f"{_DOING[power]} {_where(rights, broker, vhost)}"
    return (
        f"{doing} requires the operator role with the “{power.label}” permission. {have}"
        "An administrator can grant the permission in Settings › Members."
    )


def no_such_broker() -> Http404:
    """Return the 404 for a broker that is hidden or not there: nobody can tell which of the two it is."""
    return Http404("This broker doesn't exist, or you don't have access to it.")


def broker_or_404(rights: Rights, broker_id: int) -> Broker:
    """Return a broker that the person sees. Raises Http404 alike for one that is hidden and one that is not there."""
    broker = Broker.objects.filter(pk=broker_id).first() if rights.sees_broker(broker_id) else None
    if broker is None:
        raise no_such_broker()
    return broker


def broker_for(rights: Rights, broker_id: int, role: Role) -> Broker:
    """Return a broker on which the person has a role. Raises Http404 and RefusedError (403)."""
    broker = broker_or_404(rights, broker_id)
    require(rights, role, broker)
    return broker


def plan_or_404(broker: Broker, plan_id: int) -> Plan:
    """Return a plan that changes access on a broker. Raises Http404."""
    plan = Plan.objects.select_related("broker", "job").filter(broker=broker, pk=plan_id).first()
    if plan is None:
        raise Http404("This plan doesn't exist.")
    return plan


def rule_or_404(rule_id: int) -> Rule:
    """Return an alert rule; check the person's role first. Raises Http404."""
    rule = Rule.objects.filter(pk=rule_id).first()
    if rule is None:
        raise Http404("This alert rule doesn't exist.")
    return rule


def check_vhost(rights: Rights, broker: Broker, vhost: str) -> None:
    """Raise Http404 where the person does not see the vhost, the same as for one that is not there."""
    if not rights.sees_vhost(broker.pk, vhost):
        raise Http404(f"This vhost doesn't exist on {broker.name}, or you don't have access to it.")


def require(rights: Rights, role: Role, broker: Broker | None = None, vhost: str = "") -> None:
    """Raise RefusedError (403, with its sentence) unless `rights.may(role, …)`.

    `broker` None: on all brokers; `vhost` empty: on the broker as a whole. Raises Http404 instead where the person
    does not see the broker or vhost at all.
    """
    if rights.may(role, broker.pk if broker else None, vhost or None):
        return
    _check_visible(rights, broker, vhost)
    raise RefusedError(refusal(rights, role, broker, vhost))


def require_power(rights: Rights, power: Power, broker: Broker | None = None, vhost: str = "") -> None:
    """Raise RefusedError (403, with its sentence) unless `rights.can(power, …)`; Http404 as `require` does."""
    if rights.can(power, broker.pk if broker else None, vhost or None):
        return
    _check_visible(rights, broker, vhost)
    raise RefusedError(power_refusal(rights, power, broker, vhost))


def _check_visible(rights: Rights, broker: Broker | None, vhost: str) -> None:
    if broker is not None and not rights.sees_broker(broker.pk):
        raise no_such_broker()
    if broker is not None and vhost:
        check_vhost(rights, broker, vhost)


def _where(rights: Rights, broker: Broker | None, vhost: str) -> str:
    if broker is None:
        return "on all brokers"
    if not (rights.sees_vhost(broker.pk, vhost) if vhost else rights.sees_broker(broker.pk)):
        return "on a broker or vhost that you can't access"
    if vhost:
        return f"on vhost {vhost} of {broker.name}"
    return f"on {broker.name}" if rights.sees_whole(broker.pk) else f"on all vhosts of {broker.name}"


def _have(rights: Rights, broker: Broker | None, vhost: str) -> str:
    has = rights.role_on(broker.pk if broker else None, vhost or None)
    return f"Your role is {has.value}." if has else "You don't have this role."


def administrators_only(
    view: Callable[Concatenate[HttpRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Let a view through only for administrators of all brokers; others get 403 with the sentence."""

    @wraps(view)
    def guarded(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        require(rights_for(request), Role.ADMINISTRATOR)
        return view(request, *args, **kwargs)

    return guarded
