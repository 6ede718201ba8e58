"""Determines which policy applies to a queue, and where each of the queue's settings comes from.

A setting can come from a queue argument, a policy, an operator policy or the broker's default. Which one wins depends
on the setting and the queue type. These precedence rules come from testing RabbitMQ 3.10, 4.0 and 4.3, except where a
comment cites RabbitMQ's source code.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import pcre2
import re2

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.versions import parse_version_numbers

# The step limit for a backtracking pattern, about 5 ms.
_STEPS = 50_000
ARGUMENT = "argument"
DEFAULT = "default"
# For these keys, the smallest value among the argument, the policy and the operator policy wins.
_SMALLER = frozenset(
    {
        "message-ttl",
        "expires",
        "max-length",
        "max-length-bytes",
        "max-in-memory-length",
        "max-in-memory-bytes",
        "delivery-limit",
        "consumer-timeout",
        "consumer-disconnected-timeout",
        "delayed-retry-min",
        "delayed-retry-max",
    }
)
# For these keys, a policy overrides the argument. The stream keys come from RabbitMQ's source.
_POLICY_FIRST = {
    "quorum": frozenset({"overflow", "delayed-retry-type"}),
    "stream": frozenset({"max-age", "max-length-bytes", "stream-max-segment-size-bytes", "stream-filter-size-bytes"}),
}
# For these keys, the larger of the policy and operator policy values wins. The first is from RabbitMQ's source.
_LARGER = frozenset({"target-group-size", "delayed-retry-min"})
_DELAYED = frozenset({"delayed-retry-type", "delayed-retry-min", "delayed-retry-max", "consumer-disconnected-timeout"})
_QUORUM_ONLY = frozenset({"delivery-limit", "dead-letter-strategy", "target-group-size"}) | _DELAYED
_STREAM_ONLY = frozenset({"max-age", "stream-max-segment-size-bytes", "stream-filter-size-bytes"})
_NOT_STREAM = frozenset(
    {"message-ttl", "expires", "max-length", "overflow", "dead-letter-exchange", "dead-letter-routing-key"}
)
# Queue arguments that RabbitMQ accepts but ignores.
_IDLE_ARGUMENTS = frozenset({"max-retries", "priority"})
# Settings that RabbitMQ accepts but has ignored since the given release.
_IDLE_SINCE = {"queue-mode": (3, 12)}
_IN_MEMORY = frozenset({"max-in-memory-length", "max-in-memory-bytes"})
_STREAM_POLICY = frozenset({"max-age", "stream-max-segment-size-bytes", "initial-cluster-size"})
_CLASSIC_POLICY = frozenset({"ha-mode", "queue-mode", "queue-master-locator"})
# A policy with any of these keys doesn't apply to the queue type at all, so the next matching policy is used.
# `tests/brokers/rabbitmq/test_policy_contract.py` compares this table with each version.
_UNSUPPORTED = {
    "classic": _STREAM_POLICY | {"delivery-limit", "dead-letter-strategy", "target-group-size"},
    "quorum": _STREAM_POLICY | _CLASSIC_POLICY,
    "stream": _CLASSIC_POLICY
    | _IN_MEMORY
    | _NOT_STREAM
    | {"delivery-limit", "dead-letter-strategy", "target-group-size"},
}
_APPLIES = {
    "classic": frozenset({"all", "queues", "classic_queues"}),
    "quorum": frozenset({"all", "queues", "quorum_queues"}),
    "stream": frozenset({"all", "queues", "streams"}),
}


@dataclass(frozen=True, slots=True)
class Candidate:
    """A possible value for a queue setting, and the argument, policy or default that it comes from."""

    value: Any
    source: str


@dataclass(frozen=True, slots=True)
class Setting:
    """The effective value of a queue setting, and where the value comes from.

    - `name` is the setting's policy key, such as `message-ttl`.
    - `source` is "argument", "policy NAME", "operator policy NAME" or "default".
    - `hides` lists the values from other sources that were overridden.
    - `remark` warns the user if RabbitMQ ignores the setting or treats it differently for this queue.
    """

    name: str
    value: Any
    source: str
    hides: tuple[Candidate, ...] = ()
    remark: str = ""


def get_effective_settings(
    arguments: Mapping[str, Any],
    policy: Policy | None,
    operator_policy: Policy | None,
    queue_type: str | None,
    version: str,
    *,
    reported: Mapping[str, Any] | None = None,
) -> tuple[Setting, ...]:
    """Return a queue's effective settings, sorted by name, with the source of each value.

    `reported` is the queue's `effective_policy_definition` from the management API. If it is given, policy values are
    taken from it, and `policy` and `operator_policy` are only used to name each value's source.

    `version` is the RabbitMQ version, or "" if unknown.
    """
    kind = queue_type or "classic"
    settings = _resolve_policy_settings(policy, operator_policy, reported)
    own = {name.removeprefix("x-"): value for name, value in arguments.items()}
    for name, value in own.items():
        settings[name] = _choose_argument_or_policy_value(
            Setting(name, value, ARGUMENT), settings.get(name), kind, version
        )
    _add_defaults(settings, kind, version)
    return tuple(
        replace(setting, remark=_get_setting_warning(setting, settings, kind, version))
        for _, setting in sorted(settings.items())
    )


def get_effective_value(
    name: str, arguments: Mapping[str, Any], definition: Mapping[str, Any], queue_type: str | None, version: str = ""
) -> Any:
    """Return the effective value of one queue setting, or None if no argument or policy sets it.

    `definition` merges the policy and the operator policy. For many queues, `get_effective_settings` is slower.
    """
    own, by_policy = arguments.get(f"x-{name}"), definition.get(name)
    if own is None or by_policy is None:
        return by_policy if own is None else own
    return by_policy if _does_policy_override_argument(name, own, by_policy, queue_type or "classic", version) else own


def merge_policy_definitions(policy: Mapping[str, Any], operator: Mapping[str, Any]) -> dict[str, Any]:
    """Merge the definitions of a policy and an operator policy as RabbitMQ does."""
    return {
        name: operator.get(name, policy.get(name))
        if name not in policy or name not in operator
        else _merge_policy_values(name, policy[name], operator[name])
        for name in policy.keys() | operator.keys()
    }


def find_matching_policy(
    policies: Iterable[Policy],
    vhost: str,
    name: str,
    queue_type: str | None = None,
    *,
    kind: str = "queue",
    version: str = "",
) -> Policy | None:
    """Return the highest-priority policy that matches a queue or exchange, or None.

    As in RabbitMQ, a pattern can match anywhere in the name, and a policy is skipped if it has a key that the queue's
    type doesn't support. If several policies have the same priority, the first by name is returned, although RabbitMQ
    may pick any of them.
    """
    applies, unsupported = frozenset({"all", "exchanges"}), frozenset[str]()
    if kind != "exchange":
        applies = _APPLIES.get(queue_type or "classic", _APPLIES["classic"])
        unsupported = _get_unsupported_keys(queue_type or "classic", version)
    candidates = [
        policy
        for policy in policies
        if policy.vhost == vhost
        and policy.apply_to in applies
        and unsupported.isdisjoint(policy.keys)
        and does_pattern_match_name(policy.pattern, name)
    ]
    return min(candidates, key=lambda policy: (-policy.priority, policy.name), default=None)


def _get_unsupported_keys(queue_type: str, version: str) -> frozenset[str]:
    keys = _UNSUPPORTED.get(queue_type, frozenset())
    if queue_type != "classic":
        return keys
    release = parse_version_numbers(version)
    if release >= (3, 12):
        keys |= _IN_MEMORY
    if () < release < (4, 0):
        keys |= {"queue-leader-locator"}
    return keys


def does_pattern_match_name(pattern: str, name: str) -> bool:
    """Return whether a policy's regex matches a name. More than about 5 ms of backtracking counts as no match."""
    compiled = _compile_pattern(pattern)
    try:
        return compiled is not None and compiled.search(name.encode()) is not None
    except pcre2.LibraryError:
        # The pattern hit the backtracking limit, so don't try it on other names.
        _patterns[pattern] = (None,)
        return False


def _compile_pattern(pattern: str) -> Any:
    cached = _patterns.get(pattern)
    if cached is None:
        options = re2.Options()
        options.encoding = re2.Options.Encoding.LATIN1
        options.log_errors = False
        try:
            cached = (re2.compile(pattern.encode(), options=options),)
        except re2.error:
            cached = (_compile_with_pcre2(pattern),)
        if len(_patterns) > 1000:
            _patterns.clear()
        _patterns[pattern] = cached
    return cached[0]


def _compile_with_pcre2(pattern: str) -> Any:
    """Compile syntax that RE2 lacks, such as lookaheads, with a limit on backtracking. None if it is invalid."""
    try:
        return pcre2.compile(f"(*LIMIT_MATCH={_STEPS})".encode() + pattern.encode(), jit=False)
    except pcre2.PatternError, pcre2.LibraryError:
        return None


_patterns: dict[str, tuple[Any]] = {}


def _resolve_policy_settings(
    policy: Policy | None, operator: Policy | None, reported: Mapping[str, Any] | None
) -> dict[str, Setting]:
    """Merge a policy and an operator policy, recording which of the two provides each setting."""
    first, second = (policy.keys if policy else {}), (operator.keys if operator else {})
    values = dict(reported) if reported is not None else merge_policy_definitions(first, second)
    settings = {}
    for name, value in values.items():
        by_policy = Candidate(first[name], f"policy {policy.name}") if policy and name in first else None
        limit = Candidate(second[name], f"operator policy {operator.name}") if operator and name in second else None
        hides: tuple[Candidate, ...] = ()
        if by_policy and limit:
            # If both values are equal, attribute the setting to the policy, since the operator's limit changes nothing.
            holds, hidden = (by_policy, limit) if by_policy.value == value else (limit, by_policy)
            hides = (hidden,)
        else:
            holds = by_policy or limit or Candidate(value, _guess_setting_source(policy, operator))
        settings[name] = Setting(name, value, holds.source, hides)
    return settings


def _guess_setting_source(policy: Policy | None, operator: Policy | None) -> str:
    """Return the likely source of a setting that the broker reports but no known policy defines."""
    if policy is None and operator is not None:
        return f"operator policy {operator.name}"
    return f"policy {policy.name}" if policy is not None else "policy"


def _merge_policy_values(name: str, value: Any, operator: Any) -> Any:
    if not _are_all_numbers(value, operator):
        return operator
    # A negative delivery limit means unlimited, so an actual limit wins.
    unlimited = name == "delivery-limit" and min(value, operator) < 0
    if name in _LARGER or unlimited:
        return max(value, operator)
    return min(value, operator) if name in _SMALLER else operator


def _choose_argument_or_policy_value(own: Setting, by_policy: Setting | None, kind: str, version: str) -> Setting:
    if by_policy is None:
        return own
    if _does_policy_override_argument(own.name, own.value, by_policy.value, kind, version):
        return replace(by_policy, hides=(Candidate(own.value, own.source), *by_policy.hides))
    return replace(own, hides=(Candidate(by_policy.value, by_policy.source), *by_policy.hides))


def _does_policy_override_argument(name: str, own: Any, by_policy: Any, kind: str, version: str) -> bool:
    if name in _POLICY_FIRST.get(kind, ()):
        return True
    if name not in _SMALLER or not _are_all_numbers(own, by_policy):
        return False
    if name == "delivery-limit" and parse_version_numbers(version) >= (4, 0) and (own < 0 or by_policy < 0):
        # A negative value means unlimited, so an actual limit wins.
        return bool(by_policy > own)
    return bool(by_policy < own)


def _add_defaults(settings: dict[str, Setting], kind: str, version: str) -> None:
    if kind == "quorum" and "delivery-limit" not in settings and parse_version_numbers(version) >= (4, 0):
        settings["delivery-limit"] = Setting("delivery-limit", 20, DEFAULT)
    limited = "max-length" in settings or "max-length-bytes" in settings
    if kind != "stream" and limited and "overflow" not in settings:
        settings["overflow"] = Setting("overflow", "drop-head", DEFAULT)


def _get_setting_warning(setting: Setting, settings: Mapping[str, Setting], kind: str, version: str) -> str:
    if setting.name == "overflow" and setting.value == "reject-publish-dlx" and kind == "quorum":
        return "Quorum queues treat this value as drop-head."
    if setting.name == "dead-letter-routing-key" and "dead-letter-exchange" not in settings:
        return "No effect: the queue has no dead-letter exchange."
    if setting.name in _IDLE_ARGUMENTS and setting.source == ARGUMENT:
        return "RabbitMQ accepts this argument but ignores it."
    if setting.name in _IDLE_SINCE and parse_version_numbers(version) >= _IDLE_SINCE[setting.name]:
        what = "argument" if setting.source == ARGUMENT else "setting"
        return f"RabbitMQ accepts this {what} but ignores it."
    if (
        (setting.name in _QUORUM_ONLY and kind != "quorum")
        or (setting.name in _STREAM_ONLY and kind != "stream")
        or (setting.name in _NOT_STREAM and kind == "stream")
    ):
        return f"No effect on a {kind} queue." if kind != "stream" else "No effect on a stream."
    return ""


def _are_all_numbers(*values: Any) -> bool:
    return all(isinstance(value, int | float) and not isinstance(value, bool) for value in values)
