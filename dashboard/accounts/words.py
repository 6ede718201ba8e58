"""Grants in words."""

from __future__ import annotations

from collections.abc import Iterable

from django.utils.text import get_text_list

from brokers.registry.models import Broker
from dashboard.accounts.models import Grant, Power, Role

_VERBS = {Power.LOOK: "peek at", Power.REPLAY: "replay", Power.PURGE: "purge"}


def scope_words(broker_name: str | None, vhost_pattern: str) -> str:
    """Return a scope in words: `all brokers`, `shop-prod-eu`, `shop-prod-eu, vhosts tenant-*`."""
    if broker_name is None:
        return "all brokers"
    return f"{broker_name}, vhosts {vhost_pattern}" if vhost_pattern else broker_name


def role_words(role: Role, broker: Broker | None, vhost_pattern: str = "", powers: Iterable[Power] = ()) -> str:
    """Return a role on a scope in words, for operators with what is switched on for them.

    `administrator on all brokers`, `operator on shop, vhosts tenant-* (can peek at and replay messages)`.
    """
    words = f"{role.value} on {scope_words(broker.name if broker else None, vhost_pattern)}"
    on = frozenset(powers) if role == Role.OPERATOR else frozenset()
    verbs = [verb for power, verb in _VERBS.items() if power in on]
    may = [f"{get_text_list(verbs, 'and')} messages"] if verbs else []
    may += ["close connections"] if Power.CLOSE in on else []
    return f"{words} (can {', and '.join(may)})" if may else words


def grant_words(grant: Grant) -> str:
    """Return a grant in words, as `role_words` does. Reads `grant.broker`."""
    return role_words(Role(grant.role), grant.broker, grant.vhost_pattern, grant.powers)
