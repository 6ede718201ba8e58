"""What a queue was declared as, in words: type, place, members, and each setting with where it comes from. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from brokers.health.nodes import short_names
from brokers.rabbitmq.policy import DEFAULT, Setting, effective
from brokers.rabbitmq.structs import Policy
from brokers.registry.details import QueueDetail
from dashboard import formats
from dashboard.queries.wording import and_more

_LONGEST = 400
_MEMBERS_NAMED = 7


@dataclass(frozen=True, slots=True)
class DefinitionRow:
    """One line of the definition; `unknown` says why there is no text."""

    label: str
    text: str = ""
    note: str = ""
    unknown: str = ""


@dataclass(frozen=True, slots=True)
class HiddenSetting:
    """A value that is set and does not hold."""

    text: str
    source: str


@dataclass(frozen=True, slots=True)
class SettingRow:
    """One setting as it holds, and where it comes from."""

    name: str
    text: str
    note: str
    source: str
    is_default: bool
    hides: tuple[HiddenSetting, ...]
    remark: str


def rows(
    detail: QueueDetail, *, sees_all_vhosts: bool, why: str, nodes: Iterable[str] = ()
) -> tuple[DefinitionRow, ...]:
    """Return the definition line by line. Names of nodes are for people who see the whole broker.

    Replicas are listed by host, unless one of the cluster's `nodes` shares that host.
    """
    short = short_names([*nodes, *detail.members, *([detail.node] if detail.node else [])])
    if detail.type is None and detail.durable is None:
        return (DefinitionRow("Type", unknown=why),)
    lines = [DefinitionRow("Type", _type(detail), _type_note(detail))]
    if sees_all_vhosts:
        label = "Leader" if detail.type in {"quorum", "stream"} else "Node"
        lines.append(DefinitionRow(label, detail.node) if detail.node else DefinitionRow(label, unknown=why))
    lines += _members(detail, sees_all_vhosts, short)
    lines.append(DefinitionRow("Policy", detail.policy or "none"))
    if detail.operator_policy:
        lines.append(DefinitionRow("Operator policy", detail.operator_policy))
    if detail.dead_letters_of:
        lines.append(DefinitionRow("Dead-letter sources", formats.queues(detail.dead_letter_sources)))
    elif detail.named_like_dlq:
        lines.append(DefinitionRow("Dead-letter sources", "none", "(only named like a dead-letter queue)"))
    return tuple(lines)


def settings(
    detail: QueueDetail, version: str, policy: Policy | None = None, operator_policy: Policy | None = None
) -> tuple[SettingRow, ...]:
    """Return each setting of the queue as it holds.

    Without the policies themselves, only their names and their merged definition are known, and not which of the two
    sets a key.
    """
    regular = policy or (Policy(name=detail.policy) if detail.policy else None)
    operator = operator_policy or (Policy(name=detail.operator_policy) if detail.operator_policy else None)
    merged = detail.effective_policy or None
    # The type is told in the definition already.
    own = {name: value for name, value in detail.arguments.items() if name != "x-queue-type"}
    in_effect = effective(own, regular, operator, detail.type, version, reported=merged)
    return tuple(_setting(setting) for setting in in_effect)


def _setting(setting: Setting) -> SettingRow:
    return SettingRow(
        name=setting.name,
        text=value_text(setting.value),
        note=_meaning(setting.name, setting.value),
        source="broker default" if setting.source == DEFAULT else setting.source,
        is_default=setting.source == DEFAULT,
        hides=tuple(HiddenSetting(value_text(hidden.value), hidden.source) for hidden in setting.hides),
        remark=setting.remark,
    )


def value_text(value: Any) -> str:
    """Return a setting's or argument's value as text, no longer than 400 characters."""
    if isinstance(value, str):
        text = value or "“” (empty)"
    elif isinstance(value, bool) or value is None:
        text = {True: "true", False: "false", None: "void"}[value]
    elif isinstance(value, int):
        text = f"{value:,}".replace("-", "−")
    else:
        text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= _LONGEST else f"{text[: _LONGEST - 1]}…"


def arguments_text(arguments: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Return arguments of a binding or consumer by name."""
    return tuple((str(name), value_text(value)) for name, value in sorted(arguments.items()))


def _meaning(name: str, value: Any) -> str:
    number = isinstance(value, int) and not isinstance(value, bool)
    if name in {"message-ttl", "expires", "consumer-timeout"} and number:
        return formats.duration(value / 1000) if value >= 1000 else f"{value} ms"
    if name in {"max-length-bytes", "max-in-memory-bytes", "stream-max-segment-size-bytes"} and number:
        return formats.size(value)
    if name == "delivery-limit" and number and value < 0:
        return "no limit"
    return ""


def _type(detail: QueueDetail) -> str:
    lasts = {True: "durable", False: "transient", None: ""}[detail.durable]
    return ", ".join(part for part in (detail.type or "unknown type", lasts) if part)


def _type_note(detail: QueueDetail) -> str:
    notes = []
    if detail.auto_delete:
        notes.append("Auto-delete: deleted when its last consumer unsubscribes.")
    if detail.exclusive:
        notes.append("Exclusive: deleted when its connection closes.")
    return " ".join(notes)


def _members(detail: QueueDetail, sees_all_vhosts: bool, short: Callable[[str], str]) -> Iterable[DefinitionRow]:
    if not detail.members:
        return ()
    total, online = len(detail.members), len(set(detail.online) & set(detail.members))
    state = f"{online} of {total} online"
    if not sees_all_vhosts:
        return (DefinitionRow("Replicas", state),)
    offline = [short(node) for node in detail.members if node not in detail.online]
    named = and_more([short(node) for node in detail.members[:_MEMBERS_NAMED]], total)
    note = f"(offline: {', '.join(offline[:_MEMBERS_NAMED])})" if offline else f"({named})"
    return (DefinitionRow("Replicas", state, note),)
