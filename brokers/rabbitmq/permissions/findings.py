"""What is wrong with permissions: expressions that match more or less than meant, and too much power. Pure."""

from __future__ import annotations

import hashlib
import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, find
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, Access, PermissionRow

PERMISSIONS: Final = ("configure", "write", "read")
_PLAIN: Final = re.compile(r"[\w./:-]+")
_GLOB: Final = re.compile(r"\^?[\w./:-]*(?<![.)\]])\*\$?")
# With ^ before the first alternative alone, and $ behind the last.
_HALF: Final = re.compile(r"\^[^()|]*(?:(?<!\$)\|(?!\^)[^()|]*)+\$")
_GROUPS: Final = re.compile(r"(?<!\\)\((?:[^()\\]|\\.)*\)")
# For holding one expression against the names of a vhost as two engines do; seconds.
_PATIENCE_S: Final = 1.0
_FEW_ADMINISTRATORS: Final = 3
_NAMED: Final = 3


class FindingSeverity(StrEnum):
    """How much it matters."""

    NOTICE = "notice"
    WARNING = "warning"
    CRITICAL = "critical"


@dataclass(frozen=True, slots=True)
class AccessFinding:
    """One thing that is wrong. `fix`: the expression to have in place of `expression`, where there is one.

    `names`: the users or vhosts that the finding is about together; it grows with them.
    """

    code: str
    severity: FindingSeverity
    says: str
    user: str = ""
    vhost: str = ""
    permission: str = ""
    expression: str = ""
    fix: str = ""
    names: tuple[str, ...] = ()

    @property
    def names_digest(self) -> str:
        """What tells `names` from others, short enough for an address; empty for none."""
        return hashlib.sha256(json.dumps(self.names).encode()).hexdigest()[:32] if self.names else ""


def findings(access: Access) -> list[AccessFinding]:
    """Return everything that is wrong, worst first."""
    problems = [*_users(access), *_topic_slashes(access)]
    exchanges: dict[str, list[str]] = {}
    for vhost, name in access.exchanges:
        exchanges.setdefault(vhost, []).append(name)
    names: dict[str, list[str]] = {}
    for (_, vhost), row in sorted(access.rows.items()):
        if vhost not in names:
            names[vhost] = sorted({*access.queues.get(vhost, ()), *exchanges.get(vhost, ()), DEFAULT_EXCHANGE})
        for permission in PERMISSIONS:
            problems += _expression(access, row, permission, names[vhost])
    return sorted(problems, key=_worst_first)


def _worst_first(finding: AccessFinding) -> tuple[int | str, ...]:
    return -list(FindingSeverity).index(finding.severity), finding.code, finding.user, finding.vhost, finding.permission


def opens_everything(row: Mapping[str, str]) -> bool:
    """Tell whether all three expressions open every name."""
    return all(row[permission] in EVERY_NAME for permission in PERMISSIONS)


def _users(access: Access) -> Iterator[AccessFinding]:
    administrators = sorted(name for name, user in access.users.items() if "administrator" in user.tag_list)
    if len(administrators) > _FEW_ADMINISTRATORS:
        says = f"{len(administrators)} users are administrators: {listed(administrators)}. Each can change everything."
        yield AccessFinding("administrators", FindingSeverity.WARNING, says, names=tuple(administrators))
    reached: dict[str, list[str]] = {}
    everything: dict[str, list[str]] = {}
    for (name, vhost), row in access.rows.items():
        reached.setdefault(name, []).append(vhost)
        if opens_everything({permission: getattr(row, permission) for permission in PERMISSIONS}):
            everything.setdefault(name, []).append(vhost)
    for name, user in sorted(access.users.items()):
        vhosts = reached.get(name, [])
        if name == "guest":
            says = (
                "The default user guest exists, and its default password is well known. Delete the user or change "
                "its password."
            )
            yield AccessFinding("guest", FindingSeverity.WARNING, says, user=name)
        if not vhosts and not user.tag_list:
            yield AccessFinding("no_access", FindingSeverity.NOTICE, f"{name} has no access to any vhost.", user=name)
        missing = sorted(access.vhosts - set(vhosts))
        if "monitoring" in user.tag_list and "administrator" not in user.tag_list and missing:
            says = (
                f"{name} can't monitor {listed(missing)}. Monitoring requires permissions in each vhost, even empty "
                "ones."
            )
            yield AccessFinding("watcher", FindingSeverity.NOTICE, says, user=name, names=tuple(missing))
        open_ = sorted(everything.get(name, ()))
        if open_ and "administrator" not in user.tag_list:
            where = f"vhost {open_[0]}" if len(open_) == 1 else f"{len(open_)} vhosts: {listed(open_)}"
            says = f"{name} has full permissions in {where}."
            severity = FindingSeverity.NOTICE if len(open_) == 1 else FindingSeverity.WARNING
            yield AccessFinding("everything", severity, says, user=name, names=tuple(open_))


def _expression(access: Access, row: PermissionRow, permission: str, names: Sequence[str]) -> Iterator[AccessFinding]:
    text = getattr(row, permission)
    if not text or text in EVERY_NAME:
        return
    where = f"{row.user} in {row.vhost}: {permission} {text!r}"
    template = AccessFinding("", FindingSeverity.WARNING, "", row.user, row.vhost, permission, text)
    probe = find(text, "x", access.engine)
    if probe.invalid:
        fix = f"^{_literal(text.strip('^$*'))}.*$" if _GLOB.fullmatch(text) else ""
        yield replace(
            template, code="invalid", says=f"{where} is not a valid regular expression, so it allows nothing.", fix=fix
        )
        return
    if _GLOB.fullmatch(text):
        fix = f"^{_literal(text.strip('^$*'))}.*$"
        says = f"{where} is a wildcard, but RabbitMQ expects a regular expression. Use {fix!r}."
        yield replace(template, code="glob", says=says, fix=fix)
    elif _HALF.fullmatch(text):
        fix = f"^({text[1:-1]})$"
        says = f"{where} anchors only the start of the first alternative and the end of the last. Use {fix!r}."
        yield replace(template, code="half_anchored", says=says, fix=fix)
    elif _PLAIN.fullmatch(text):
        more = [name for name in names if name != text and find(text, name, access.engine).matches]
        if more and text not in names:
            # The name alone would open nothing: only who uses it knows what it should.
            says = f"{where} matches {listed(more)} because it is not anchored."
            yield replace(template, code="unanchored", says=says)
        elif more:
            fix = f"^{_literal(text)}$"
            says = f"{where} also matches {listed(more)} because it is not anchored. Use {fix!r}."
            yield replace(template, code="unanchored", says=says, fix=fix)
    elif not text.startswith("^") or "|" in text:
        yield from _unanchored(access, template, where, names)
    yield from _upgrade(access, template, where, names)


def _unanchored(access: Access, template: AccessFinding, where: str, names: Sequence[str]) -> Iterator[AccessFinding]:
    """Find names that are open only since the expression may begin anywhere in them."""
    text = template.expression
    from_start = f"^(?:{text})"
    if find(from_start, "x", access.engine).invalid:
        return
    meant: list[str] = []
    more: list[str] = []
    ends = time.monotonic() + _PATIENCE_S
    for name in names:
        if find(text, name, access.engine).matches:
            (more if find(from_start, name, access.engine).matches is False else meant).append(name)
        if time.monotonic() > ends:
            break
    if more and meant:
        alternatives = "|" in _GROUPS.sub("", text)
        fix = f"^({text.removeprefix('^')})" if alternatives else f"^{text}"
        says = f"{where} also matches {listed(more)} because it is not anchored. Use {fix!r}."
        yield replace(template, code="unanchored", says=says, fix=fix)
    elif more and not text.endswith("$"):
        # With $ it is meant for endings, such as -dlq$.
        says = f"{where} matches {listed(more)} because it is not anchored."
        yield replace(template, code="unanchored", says=says)


def _literal(text: str) -> str:
    """Return a name of letters, dots, slashes, colons and hyphens as an expression."""
    return text.replace(".", r"\.")


def _upgrade(access: Access, template: AccessFinding, where: str, names: Sequence[str]) -> Iterator[AccessFinding]:
    """Erlang 28 has another engine for expressions: some change their meaning with the upgrade."""
    if not access.engine.old:
        return
    after = Engine(old=False, bounded=True)
    differ = []
    ends = time.monotonic() + _PATIENCE_S
    for name in names:
        now = find(template.expression, name, access.engine).matches
        then = find(template.expression, name, after).matches
        if now is not None and then is not None and now != then:
            differ.append(name)
        if time.monotonic() > ends:
            break
    if differ:
        says = f"{where} will give a different result for {listed(differ)} after an upgrade to Erlang 28 or later."
        yield replace(template, code="upgrade", says=says)


def _topic_slashes(access: Access) -> Iterator[AccessFinding]:
    for (user, vhost), rows in sorted(access.topics.items()):
        for row in rows:
            for permission in ("write", "read"):
                text = getattr(row, permission)
                if "/" in text:
                    fix = text.replace("/", r"\.")
                    says = (
                        f"{user} in {vhost}: topic {permission} {text!r} contains a slash, but RabbitMQ converts "
                        "slashes in MQTT topics to dots."
                    )
                    yield AccessFinding(
                        "topic_slash", FindingSeverity.WARNING, says, user, vhost, permission, text, fix
                    )


def listed(names: Sequence[str]) -> str:
    """Return the first names, and how many more there are."""
    more = f" and {len(names) - _NAMED:,} more" if len(names) > _NAMED else ""
    return f"{', '.join(names[:_NAMED])}{more}"
