"""The effective policy of a queue: which policy matches it, and where each of its settings comes from. Pure.

A setting can come from an argument of the queue, from the one policy that matches it, from the one operator policy
that does, or from the broker's default. How two of them are settled depends on the setting and on the queue's type
(measured on 3.10, 4.0 and 4.3 where not marked; [S]: read in RabbitMQ's source).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import pcre2
import re2

from brokers.rabbitmq.structs import Policy

# Steps after which a pattern that backtracks is given up: some 5 ms.
_STEPS = 50_000
ARGUMENT = "argument"
DEFAULT = "default"
# Of an argument and a policy the smaller value holds; of a policy and an operator policy too.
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
# A policy goes before the argument, by queue type [streams: S].
_POLICY_FIRST = {
    "quorum": frozenset({"overflow", "delayed-retry-type"}),
    "stream": frozenset({"max-age", "max-length-bytes", "stream-max-segment-size-bytes", "stream-filter-size-bytes"}),
}
# Of a policy and an operator policy the larger value holds [the first: S].
_LARGER = frozenset({"target-group-size", "delayed-retry-min"})
_DELAYED = frozenset({"delayed-retry-type", "delayed-retry-min", "delayed-retry-max", "consumer-disconnected-timeout"})
_QUORUM_ONLY = frozenset({"delivery-limit", "dead-letter-strategy", "target-group-size"}) | _DELAYED
_STREAM_ONLY = frozenset({"max-age", "stream-max-segment-size-bytes", "stream-filter-size-bytes"})
_NOT_STREAM = frozenset(
    {"message-ttl", "expires", "max-length", "overflow", "dead-letter-exchange", "dead-letter-routing-key"}
)
# Accepted as arguments of a queue, and without any effect.
_IDLE_ARGUMENTS = frozenset({"max-retries", "priority"})
# Accepted in arguments and policies, and without any effect since a release.
_IDLE_SINCE = {"queue-mode": (3, 12)}
# A policy with one of these keys does not apply to queues of a type at all: the next one does.
_UNSUPPORTED = {
    "classic": frozenset({"delivery-limit", "dead-letter-strategy", "target-group-size"}) | _STREAM_ONLY,
    "quorum": frozenset({"ha-mode", "queue-mode"}) | _STREAM_ONLY,
    "stream": frozenset(
        {"max-in-memory-length", "max-in-memory-bytes", "delivery-limit", "dead-letter-strategy", "target-group-size"}
    )
    | frozenset({"ha-mode", "queue-mode"})
    | _NOT_STREAM,
}
_IN_MEMORY = frozenset({"max-in-memory-length", "max-in-memory-bytes"})
_APPLIES = {
    "classic": frozenset({"all", "queues", "classic_queues"}),
    "quorum": frozenset({"all", "queues", "quorum_queues"}),
    "stream": frozenset({"all", "queues", "streams"}),
}


@dataclass(frozen=True, slots=True)
class Candidate:
    """A value of a setting, and where it is set. Another one may go before it."""

    value: Any
    source: str


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting as it holds. `name` is a policy's key (`message-ttl`), that of an argument without its `x-`.

    `source` is "argument", "policy NAME", "operator policy NAME" or "default"; `hides` has the values that it goes
    before. `remark` is a sentence where the setting does not do what it says, else empty.
    """

    name: str
    value: Any
    source: str
    hides: tuple[Candidate, ...] = ()
    remark: str = ""


def effective(
    arguments: Mapping[str, Any],
    policy: Policy | None,
    operator_policy: Policy | None,
    queue_type: str | None,
    version: str,
    *,
    reported: Mapping[str, Any] | None = None,
) -> tuple[Setting, ...]:
    """Return the settings of a queue by name, each as it holds and with its origin.

    `reported` is `effective_policy_definition` as the broker tells it for this queue, None where it does not: it is
    believed before our own merging of `policy` and `operator_policy`, which may then be known by name only.
    `version` is the broker's, for its defaults ("" where unknown).
    """
    kind = queue_type or "classic"
    settings = _policies(policy, operator_policy, reported)
    own = {name.removeprefix("x-"): value for name, value in arguments.items()}
    for name, value in own.items():
        settings[name] = _settled(Setting(name, value, ARGUMENT), settings.get(name), kind, version)
    _add_defaults(settings, kind, version)
    return tuple(
        replace(setting, remark=_remark(setting, settings, kind, version)) for _, setting in sorted(settings.items())
    )


def in_effect(
    name: str, arguments: Mapping[str, Any], definition: Mapping[str, Any], queue_type: str | None, version: str = ""
) -> Any:
    """Return the value that one setting has on a queue, None where neither its arguments nor its policy set it.

    `definition` is what its policies define together. Meant for many queues: `effective` also tells where values come
    from, and takes longer.
    """
    own, by_policy = arguments.get(f"x-{name}"), definition.get(name)
    if own is None or by_policy is None:
        return by_policy if own is None else own
    return by_policy if _policy_holds(name, own, by_policy, queue_type or "classic", version) else own


def merged(policy: Mapping[str, Any], operator: Mapping[str, Any]) -> dict[str, Any]:
    """Return what a policy and an operator policy together define, as RabbitMQ merges them."""
    return {
        name: operator.get(name, policy.get(name))
        if name not in policy or name not in operator
        else _merged(name, policy[name], operator[name])
        for name in policy.keys() | operator.keys()
    }


def matching(
    policies: Iterable[Policy],
    vhost: str,
    name: str,
    queue_type: str | None = None,
    *,
    kind: str = "queue",
    version: str = "",
) -> Policy | None:
    """Return the policy that a queue or exchange has: of those that match the one of the highest priority.

    For brokers that don't tell. A policy with a key that queues of this type don't support does not match them.
    RabbitMQ does not say which of several with the same priority wins; here it is the
    first by name. Patterns are unanchored and searched for in bytes, as Erlang does.
    """
    applies, unsupported = frozenset({"all", "exchanges"}), frozenset[str]()
    if kind != "exchange":
        applies = _APPLIES.get(queue_type or "classic", _APPLIES["classic"])
        unsupported = _UNSUPPORTED.get(queue_type or "classic", frozenset())
        if queue_type in {None, "classic"} and version_numbers(version) >= (4, 0):
            unsupported |= _IN_MEMORY
    candidates = [
        policy
        for policy in policies
        if policy.vhost == vhost
        and policy.apply_to in applies
        and unsupported.isdisjoint(policy.keys)
        and pattern_matches(policy.pattern, name)
    ]
    return min(candidates, key=lambda policy: (-policy.priority, policy.name), default=None)


def version_numbers(version: str) -> tuple[int, ...]:
    """Return (4, 3, 6) of "4.3.6"; () where the version is unknown."""
    return tuple(int(part) for part in version.split(".")[:3] if part.isdigit())


def pattern_matches(pattern: str, name: str) -> bool:
    """Tell whether a policy's pattern matches a name. Takes time in proportion to the name's length, or 5 ms."""
    compiled = _compiled(pattern)
    try:
        return compiled is not None and compiled.search(name.encode()) is not None
    except pcre2.LibraryError:
        # It backtracks without end: no other name is tried.
        _patterns[pattern] = (None,)
        return False


def _compiled(pattern: str) -> Any:
    cached = _patterns.get(pattern)
    if cached is None:
        options = re2.Options()
        options.encoding = re2.Options.Encoding.LATIN1
        options.log_errors = False
        try:
            cached = (re2.compile(pattern.encode(), options=options),)
        except re2.error:
            cached = (_backtracking(pattern),)
        if len(_patterns) > 1000:
            _patterns.clear()
        _patterns[pattern] = cached
    return cached[0]


def _backtracking(pattern: str) -> Any:
    """Compile what RE2 doesn't know, such as a look-ahead, with a limit of steps; None for what is no pattern."""
    try:
        return pcre2.compile(f"(*LIMIT_MATCH={_STEPS})".encode() + pattern.encode(), jit=False)
    except (pcre2.PatternError, pcre2.LibraryError):
        return None


_patterns: dict[str, tuple[Any]] = {}


def _policies(policy: Policy | None, operator: Policy | None, reported: Mapping[str, Any] | None) -> dict[str, Setting]:
    """Return what the two policies define together, each key with its origin."""
    first, second = (policy.keys if policy else {}), (operator.keys if operator else {})
    values = dict(reported) if reported is not None else merged(first, second)
    settings = {}
    for name, value in values.items():
        by_policy = Candidate(first[name], f"policy {policy.name}") if policy and name in first else None
        limit = Candidate(second[name], f"operator policy {operator.name}") if operator and name in second else None
        hides: tuple[Candidate, ...] = ()
        if by_policy and limit:
            # The same value twice: the policy's own holds, the operator's limit changes nothing.
            holds, hidden = (by_policy, limit) if by_policy.value == value else (limit, by_policy)
            hides = (hidden,)
        else:
            holds = by_policy or limit or Candidate(value, _named(policy, operator))
        settings[name] = Setting(name, value, holds.source, hides)
    return settings


def _named(policy: Policy | None, operator: Policy | None) -> str:
    """Return the origin of a key that the broker tells and neither definition has: ours are older, or unknown."""
    if policy is None and operator is not None:
        return f"operator policy {operator.name}"
    return f"policy {policy.name}" if policy is not None else "policy"


def _merged(name: str, value: Any, operator: Any) -> Any:
    if not _numbers(value, operator):
        return operator
    # A delivery limit below zero is none: one that is set holds.
    unlimited = name == "delivery-limit" and min(value, operator) < 0
    if name in _LARGER or unlimited:
        return max(value, operator)
    return min(value, operator) if name in _SMALLER else operator


def _settled(own: Setting, by_policy: Setting | None, kind: str, version: str) -> Setting:
    if by_policy is None:
        return own
    if _policy_holds(own.name, own.value, by_policy.value, kind, version):
        return Setting(
            own.name, by_policy.value, by_policy.source, (Candidate(own.value, own.source), *by_policy.hides)
        )
    return Setting(own.name, own.value, own.source, (Candidate(by_policy.value, by_policy.source), *by_policy.hides))


def _policy_holds(name: str, own: Any, by_policy: Any, kind: str, version: str) -> bool:
    if name in _POLICY_FIRST.get(kind, ()):
        return True
    if name not in _SMALLER or not _numbers(own, by_policy):
        return False
    if name == "delivery-limit" and version_numbers(version) >= (4, 0) and (own < 0 or by_policy < 0):
        # Below zero means without a limit: a limit that is set goes before it.
        return bool(by_policy > own)
    return bool(by_policy < own)


def _add_defaults(settings: dict[str, Setting], kind: str, version: str) -> None:
    if kind == "quorum" and "delivery-limit" not in settings and version_numbers(version) >= (4, 0):
        settings["delivery-limit"] = Setting("delivery-limit", 20, DEFAULT)
    limited = "max-length" in settings or "max-length-bytes" in settings
    if kind != "stream" and limited and "overflow" not in settings:
        settings["overflow"] = Setting("overflow", "drop-head", DEFAULT)


def _remark(setting: Setting, settings: Mapping[str, Setting], kind: str, version: str) -> str:
    if setting.name == "overflow" and setting.value == "reject-publish-dlx" and kind == "quorum":
        return "Quorum queues treat this value as drop-head."
    if setting.name == "dead-letter-routing-key" and "dead-letter-exchange" not in settings:
        return "No effect: the queue has no dead-letter exchange."
    if setting.name in _IDLE_ARGUMENTS and setting.source == ARGUMENT:
        return "RabbitMQ accepts this argument but ignores it."
    if setting.name in _IDLE_SINCE and version_numbers(version) >= _IDLE_SINCE[setting.name]:
        what = "argument" if setting.source == ARGUMENT else "setting"
        return f"RabbitMQ accepts this {what} but ignores it."
    if (
        (setting.name in _QUORUM_ONLY and kind != "quorum")
        or (setting.name in _STREAM_ONLY and kind != "stream")
        or (setting.name in _NOT_STREAM and kind == "stream")
    ):
        return f"No effect on a {kind} queue." if kind != "stream" else "No effect on a stream."
    return ""


def _numbers(*values: Any) -> bool:
    return all(isinstance(value, int | float) and not isinstance(value, bool) for value in values)
