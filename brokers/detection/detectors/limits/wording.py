"""Describes one leak or one limit. Hosts are omitted, because they require access to the whole broker."""

from typing import Final

from django.urls import reverse

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text.formats import format_duration
from brokers.detection.detectors.limits.state import Holder, Leak, LimitKey, Owner, Pressure, Resource, Scope
from brokers.findings.finding import Finding

_LEAK_ADVICE: Final = {
    Resource.CONNECTIONS: "Restart the client to release its connections. To fix the leak, reuse connections or close "
    "each one after use, including after an error.",
    Resource.CHANNELS: "Restart the client to release its channels. To fix the leak, reuse channels or close each one "
    "after use, including after an error.",
    Resource.QUEUES: "Delete the unused queues, or restart the client if they are exclusive. To fix the leak, delete "
    "each queue after use or set an expiry. For replies, reuse one queue or use direct reply-to.",
    Resource.CONSUMERS: "Restart the client to release its consumers. To fix the leak, subscribe once, or cancel each "
    "consumer after use.",
}


def describe_leak(broker_id: int, holder: Holder, leak: Leak) -> Finding:
    owner = leak.owner
    client = _name_client(owner)
    held = f", mostly of {client}" if owner.client else ""
    counts = {
        Resource.CONNECTIONS: f"{leak.value:,} connections of {client} are open from one host.",
        Resource.CHANNELS: f"A connection of {client} has {leak.value:,} channels open.",
        Resource.QUEUES: f"There are {leak.value:,} queues named “{holder.name}”{held}.",
        Resource.CONSUMERS: f"Queue “{holder.name}” has {leak.value:,} consumers{held}.",
    }
    period = format_duration(round((leak.peak.at_ms - leak.start.at_ms) / MINUTE_MS) * 60)
    growth = f" The number grew steadily from {leak.start.value:,} in {period}." if leak.start.value else ""
    return Finding(
        code=f"{holder.resource.singular}_leak",
        kind="client" if owner.client else "vhost",
        vhost=holder.vhost,
        name=owner.client or holder.vhost,
        severity=Severity.WARNING,
        title=f"{holder.resource.singular.capitalize()} leak",
        detail=counts[holder.resource] + growth,
        advice=_LEAK_ADVICE[holder.resource],
        links=(_build_link(broker_id, holder.resource, owner, holder.name),),
        since_ms=leak.start.at_ms,
        level=float(leak.value),
        unit=holder.resource.value,
        queues=_list_queues(owner),
        delay_ms=0,
    )


def describe_pressure(broker_id: int, key: LimitKey, pressure: Pressure) -> Finding:
    owner = pressure.owner
    usage = pressure.usage
    noun = key.resource.singular
    is_client = key.scope is Scope.CONNECTION
    is_reached = usage.is_reached or pressure.is_refusing
    advice = f"Release unused {key.resource}, or raise {key.setting}." if usage.limit else f"Raise {key.setting}."
    if key.scope in {Scope.NODE, Scope.BROKER}:
        advice += " On a hosted broker, the limit may depend on the instance size."
    return Finding(
        # A connection near its limit has had this code since it was first reported.
        code="channel_leak" if is_client else f"{noun}_limit",
        kind="client" if is_client else key.scope.value,
        vhost=key.name if key.scope is Scope.VHOST else owner.vhost if is_client else "",
        name=owner.client if is_client else key.name,
        severity=Severity.CRITICAL if pressure.is_refusing else Severity.WARNING,
        title=f"{noun.capitalize()} limit reached" if is_reached else f"Near the {noun} limit",
        detail=f"{_describe_usage(key, pressure)} {_describe_holder(key, pressure)}".strip(),
        advice=advice,
        links=(_build_link(broker_id, key.resource, owner, pressure.family),),
        since_ms=pressure.since_ms,
        level=100 * (usage.share or 0),
        unit="% of the limit",
        may_be_intended=not pressure.is_refusing,
        follows_change=pressure.follows_change,
        queues=_list_queues(owner),
        delay_ms=0,
    )


def describe_joined_usage(key: LimitKey, pressure: Pressure) -> str:
    """Describe a limit in a vhost's problem. The usage of wider limits requires access to the whole broker."""
    if key.scope in {Scope.VHOST, Scope.CONNECTION}:
        return _describe_usage(key, pressure)
    if pressure.usage.is_reached or pressure.is_refusing:
        return f"New {key.resource} are refused at the {key.scope}’s limit ({key.setting})."
    return f"New {key.resource} may soon be refused at the {key.scope}’s limit ({key.setting})."


def _describe_usage(key: LimitKey, pressure: Pressure) -> str:
    usage = pressure.usage
    if not usage.limit:
        return f"The {key.scope}’s {key.setting} limit is 0, so all new {key.resource} are refused."
    if pressure.collapses_ms and pressure.is_refusing:
        return (
            f"The {key.scope} keeps reaching its limit of {usage.limit:,} {key.resource} ({key.setting}). "
            "Each time, RabbitMQ closes the connection."
        )
    source = f"{key.setting}, estimated" if usage.is_estimate else key.setting
    effect = "New" if usage.is_reached else "At the limit, new"
    return (
        f"The {key.scope} has {usage.used:,} of {usage.limit:,} {key.resource} ({source}). "
        f"{effect} {key.resource} are refused."
    )


def _describe_holder(key: LimitKey, pressure: Pressure) -> str:
    client = _name_client(pressure.owner)
    if key.scope is Scope.CONNECTION:
        return f"The client is {client}."
    if pressure.held < 2:
        return ""
    if key.resource is Resource.QUEUES:
        held = f", mostly of {client}" if pressure.owner.client else ""
        return f"{pressure.held:,} queues are named “{pressure.family}”{held}."
    return f"The client with the most is {client}, with {pressure.held:,}."


def _name_client(owner: Owner) -> str:
    return f"user “{owner.user}”" if owner.client == owner.user else f"“{owner.client}” (user “{owner.user}”)"


def _list_queues(owner: Owner) -> tuple[tuple[str, str], ...]:
    return tuple((owner.vhost, queue) for queue in sorted(set(owner.queues)))


def _build_link(broker_id: int, resource: Resource, owner: Owner, family: str) -> tuple[str, str]:
    listed = "queues" if resource is Resource.QUEUES else "connections"
    name = family if resource is Resource.QUEUES else owner.client
    filters = {"vhost": owner.vhost, "name": max(name.split("*"), key=len)}
    query = {field: value for field, value in filters.items() if value}
    return f"View {listed}", reverse(f"pages:broker_{listed}", args=[broker_id], query=query)
