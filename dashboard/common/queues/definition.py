"""Formats a queue's definition: its type, node, replicas and effective settings."""

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.policy import DEFAULT, Setting, get_effective_settings
from brokers.registry.details import QueueDetail
from brokers.status.nodes import build_node_name_shortener

_LONGEST = 400
_MEMBERS_NAMED = 7


@dataclass(frozen=True, slots=True)
class DefinitionRow:
    """A row in the Definition card. If the value is unknown, `unknown` gives the reason."""

    label: str
    text: str = ""
    note: str = ""
    unknown: str = ""


@dataclass(frozen=True, slots=True)
class OverriddenSetting:
    """A queue setting's value that has no effect, because another policy or argument overrides it."""

    text: str
    source: str


@dataclass(frozen=True, slots=True)
class SettingRow:
    name: str
    text: str
    note: str
    source: str
    is_default: bool
    hides: tuple[OverriddenSetting, ...]
    remark: str


def build_definition_rows(
    detail: QueueDetail, *, sees_all_vhosts: bool, why: str, nodes: Iterable[str] = ()
) -> tuple[DefinitionRow, ...]:
    """Return the rows of the Definition card on a queue's page.

    Node names are shown only to users who can see the whole broker. In the list of replicas, node names are shortened
    to their host names, unless several nodes share a host.
    """
    short = build_node_name_shortener([*nodes, *detail.members, *([detail.node] if detail.node else [])])
    if detail.type is None and detail.durable is None:
        return (DefinitionRow("Type", unknown=why),)
    lines = [DefinitionRow("Type", _format_queue_type(detail), _describe_auto_deletion(detail))]
    if detail.super_stream:
        lines.append(DefinitionRow("Super stream", detail.super_stream))
    if sees_all_vhosts:
        label = "Leader" if detail.type in {"quorum", "stream"} else "Node"
        lines.append(DefinitionRow(label, detail.node) if detail.node else DefinitionRow(label, unknown=why))
    lines += _build_replica_rows(detail, sees_all_vhosts, short)
    lines.append(DefinitionRow("Policy", detail.policy or "none"))
    if detail.operator_policy:
        lines.append(DefinitionRow("Operator policy", detail.operator_policy))
    if detail.dead_letters_of:
        lines.append(DefinitionRow("Dead-letter sources", formats.format_queue_count(detail.dead_letter_sources)))
    elif detail.ignored_sources:
        why = "(also fed by publishers)" if detail.dead_letter_override is None else "(marked as an ordinary queue)"
        lines.append(
            DefinitionRow("Dead-letter sources", formats.format_queue_count(detail.ignored_sources.count), why)
        )
    elif detail.dead_letter_override:
        lines.append(DefinitionRow("Dead-letter sources", "none", "(marked as a dead-letter queue)"))
    elif detail.is_dead_letter_queue:
        lines.append(DefinitionRow("Dead-letter sources", "none", "(only named like a dead-letter queue)"))
    return tuple(lines)


def build_setting_rows(
    detail: QueueDetail, version: str, policy: Policy | None = None, operator_policy: Policy | None = None
) -> tuple[SettingRow, ...]:
    """Return the queue's effective settings and where each one comes from.

    RabbitMQ reports the settings of the policy and the operator policy merged together. To tell them apart, pass
    `policy` and `operator_policy`.
    """
    regular = policy or (Policy(name=detail.policy) if detail.policy else None)
    operator = operator_policy or (Policy(name=detail.operator_policy) if detail.operator_policy else None)
    merged = detail.effective_policy or None
    # The definition already shows the queue type.
    own = {name: value for name, value in detail.arguments.items() if name != "x-queue-type"}
    in_effect = get_effective_settings(own, regular, operator, detail.type, version, reported=merged)
    return tuple(_build_setting_row(setting) for setting in in_effect)


def _build_setting_row(setting: Setting) -> SettingRow:
    return SettingRow(
        name=setting.name,
        text=format_setting_value(setting.value),
        note=humanize_setting_value(setting.name, setting.value),
        source="broker default" if setting.source == DEFAULT else setting.source,
        is_default=setting.source == DEFAULT,
        hides=tuple(OverriddenSetting(format_setting_value(hidden.value), hidden.source) for hidden in setting.hides),
        remark=setting.remark,
    )


def format_setting_value(value: Any) -> str:
    """Format the value of a setting or argument, truncated to 400 characters."""
    if isinstance(value, str):
        text = value or "“” (empty)"
    elif isinstance(value, bool) or value is None:
        text = {True: "true", False: "false", None: "void"}[value]
    elif isinstance(value, int):
        text = f"{value:,}".replace("-", "−")
    else:
        text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= _LONGEST else f"{text[: _LONGEST - 1]}…"


def format_arguments(arguments: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Return arguments as (name, formatted value) pairs, sorted by name."""
    return tuple((str(name), format_setting_value(value)) for name, value in sorted(arguments.items()))


def humanize_setting_value(name: str, value: Any) -> str:
    number = isinstance(value, int) and not isinstance(value, bool)
    if name in {"message-ttl", "expires", "consumer-timeout"} and number:
        return formats.format_duration(value / 1000) if value >= 1000 else f"{value} ms"
    if name in {"max-length-bytes", "max-in-memory-bytes", "stream-max-segment-size-bytes"} and number:
        return formats.format_size(value)
    if name == "delivery-limit" and number and value < 0:
        return "no limit"
    return ""


def _format_queue_type(detail: QueueDetail) -> str:
    lasts = {True: "durable", False: "transient", None: ""}[detail.durable]
    return ", ".join(part for part in (detail.type or "unknown type", lasts) if part)


def _describe_auto_deletion(detail: QueueDetail) -> str:
    notes = []
    if detail.auto_delete:
        notes.append("Auto-delete: deleted when its last consumer unsubscribes.")
    if detail.exclusive:
        notes.append("Exclusive: deleted when its connection closes.")
    return " ".join(notes)


def _build_replica_rows(
    detail: QueueDetail, sees_all_vhosts: bool, short: Callable[[str], str]
) -> Iterable[DefinitionRow]:
    if not detail.members:
        return ()
    total, online = len(detail.members), len(set(detail.online) & set(detail.members))
    state = f"{online} of {total} online"
    if not sees_all_vhosts:
        return (DefinitionRow("Replicas", state),)
    offline = [short(node) for node in detail.members if node not in detail.online]
    named = format_truncated_list([short(node) for node in detail.members[:_MEMBERS_NAMED]], total)
    note = f"(offline: {', '.join(offline[:_MEMBERS_NAMED])})" if offline else f"({named})"
    return (DefinitionRow("Replicas", state, note),)
