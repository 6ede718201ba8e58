"""Audits RabbitMQ permissions for excessive access and for likely mistakes in their regexes."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from brokers import clock
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, AccessIndex, PermissionRow
from brokers.rabbitmq.permissions.reach import matches_every_name

PERMISSIONS: Final = ("configure", "write", "read")
_PLAIN: Final = re.compile(r"[\w./:-]+")
_GLOB: Final = re.compile(r"\^?[\w./:-]*(?<![.)\]])\*\$?")
# Matches expressions like `^a|b$`, in which ^ anchors only the first alternative and $ only the last.
_HALF: Final = re.compile(r"\^[^()|]*(?:(?<!\$)\|(?!\^)[^()|]*)+\$")
_GROUPS: Final = re.compile(r"(?<!\\)\((?:[^()\\]|\\.)*\)")
# The time limit for testing one expression against all names in a vhost.
_PATIENCE_S: Final = 1.0
_FEW_ADMINISTRATORS: Final = 3
_NAMED: Final = 3
# The hyphen is last, so that it is literal in a character class.
_SEPARATORS: Final = "._:/-"


class FindingSeverity(StrEnum):
    NOTICE = "notice"
    WARNING = "warning"
    CRITICAL = "critical"


@dataclass(frozen=True, slots=True)
class AccessFinding:
    """A problem found in a broker's users or permissions.

    If the problem is in a permission regex, `expression` is that regex and `fix` may suggest a replacement. If it
    affects several users or vhosts, `names` lists them. If it is about a whole permission entry, `patterns` has the
    entry's three regexes.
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
    patterns: tuple[str, ...] = ()

    @property
    def names_digest(self) -> str:
        """A short hash of `names` or `patterns`, or "" without either. An accepted risk reopens when it changes."""
        scope = self.names or self.patterns
        return hashlib.sha256(json.dumps(scope).encode()).hexdigest()[:32] if scope else ""


def audit_permissions(access: AccessIndex) -> list[AccessFinding]:
    """Return all findings about a broker's users and permissions, most severe first."""
    problems = [*_audit_users(access), *_audit_slashes_in_topic_permissions(access)]
    exchanges: dict[str, list[str]] = {}
    for vhost, name in access.exchanges:
        exchanges.setdefault(vhost, []).append(name)
    names: dict[str, list[str]] = {}
    for (_, vhost), row in sorted(access.rows.items()):
        if vhost not in names:
            names[vhost] = sorted({*access.queues.get(vhost, ()), *exchanges.get(vhost, ()), DEFAULT_EXCHANGE})
        for permission in PERMISSIONS:
            problems += _audit_expression(access, row, permission, names[vhost])
    return sorted(problems, key=_get_severity_sort_key)


def _get_severity_sort_key(finding: AccessFinding) -> tuple[int | str, ...]:
    return -list(FindingSeverity).index(finding.severity), finding.code, finding.user, finding.vhost, finding.permission


def has_full_permissions(row: PermissionRow, engine: Engine) -> bool:
    """Return whether the configure, write and read expressions all match every name."""
    return all(matches_every_name(text, engine) for text in (row.configure, row.write, row.read))


def _audit_users(access: AccessIndex) -> Iterator[AccessFinding]:
    administrators = sorted(name for name, user in access.users.items() if "administrator" in user.tag_list)
    if len(administrators) > _FEW_ADMINISTRATORS:
        says = (
            f"{len(administrators)} users are administrators: {format_name_list(administrators)}. "
            "Each can change everything."
        )
        yield AccessFinding("administrators", FindingSeverity.WARNING, says, names=tuple(administrators))
    reached: dict[str, list[str]] = {}
    everything: dict[str, list[str]] = {}
    for (name, vhost), row in access.rows.items():
        reached.setdefault(name, []).append(vhost)
        if has_full_permissions(row, access.engine):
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
                f"{name} can't monitor {format_name_list(missing)}. "
                "Monitoring requires permissions in each vhost, even empty "
                "ones."
            )
            yield AccessFinding("watcher", FindingSeverity.NOTICE, says, user=name, names=tuple(missing))
        open_ = sorted(everything.get(name, ()))
        if open_ and "administrator" not in user.tag_list:
            where = f"vhost {open_[0]}" if len(open_) == 1 else f"{len(open_)} vhosts: {format_name_list(open_)}"
            says = f"{name} has full permissions in {where}. The user can read, purge or delete every queue there."
            severity = FindingSeverity.NOTICE if len(open_) == 1 else FindingSeverity.WARNING
            yield AccessFinding("everything", severity, says, user=name, names=tuple(open_))


def _audit_expression(
    access: AccessIndex, row: PermissionRow, permission: str, names: Sequence[str]
) -> Iterator[AccessFinding]:
    text = getattr(row, permission)
    if not text or matches_every_name(text, access.engine):
        return
    where = f"{row.user} in {row.vhost}: {permission} {_quote_regex_for_display(text)}"
    template = AccessFinding("", FindingSeverity.WARNING, "", row.user, row.vhost, permission, text)
    probe = match_expression(text, "x", access.engine)
    if probe.invalid:
        fix = f"^{_escape_dots(text.strip('^$*'))}.*$" if _GLOB.fullmatch(text) else ""
        yield replace(
            template, code="invalid", says=f"{where} is not a valid regular expression, so it allows nothing.", fix=fix
        )
        return
    if _GLOB.fullmatch(text):
        fix = f"^{_escape_dots(text.strip('^$*'))}.*$"
        says = f"{where} is a wildcard, but RabbitMQ expects a regular expression. Use {_quote_regex_for_display(fix)}."
        yield replace(template, code="glob", says=says, fix=fix)
    elif _HALF.fullmatch(text):
        fix = f"^({text[1:-1]})$"
        says = (
            f"{where} anchors only the start of the first alternative and the end of the last. "
            f"Use {_quote_regex_for_display(fix)}."
        )
        yield replace(template, code="half_anchored", says=says, fix=fix)
    elif _PLAIN.fullmatch(text):
        more = [name for name in names if name != text and match_expression(text, name, access.engine).matches]
        if separators := [one for one in _SEPARATORS if any(name.startswith(text + one) for name in more)]:
            # `orders` usually means orders.created and orders.paid, which `^orders$` would cut off.
            separator = _escape_dots(separators[0]) if len(separators) == 1 else f"[{''.join(separators)}]"
            fix = f"^{_escape_dots(text)}({separator}|$)" if text in names else f"^{_escape_dots(text)}{separator}"
            verb = "also matches" if text in names else "matches"
            says = (
                f"{where} {verb} {format_name_list(more)} because it is not anchored. "
                f"Use {_quote_regex_for_display(fix)}."
            )
            yield replace(template, code="unanchored", says=says, fix=fix)
        elif more and text not in names:
            # Anchoring the exact name would match nothing, and only the user knows what was intended, so suggest no
            # fix.
            says = f"{where} matches {format_name_list(more)} because it is not anchored."
            yield replace(template, code="unanchored", says=says)
        elif more:
            fix = f"^{_escape_dots(text)}$"
            says = (
                f"{where} also matches {format_name_list(more)} because it is not anchored. "
                f"Use {_quote_regex_for_display(fix)}."
            )
            yield replace(template, code="unanchored", says=says, fix=fix)
    elif not text.startswith("^") or "|" in text:
        yield from _audit_unanchored_expression(access, template, where, names)
    yield from _audit_erlang_28_compatibility(access, template, where, names)


def _audit_unanchored_expression(
    access: AccessIndex, template: AccessFinding, where: str, names: Sequence[str]
) -> Iterator[AccessFinding]:
    """Report a regex that matches extra names because it lacks a leading `^`."""
    text = template.expression
    from_start = f"^(?:{text})"
    if match_expression(from_start, "x", access.engine).invalid:
        return
    meant: list[str] = []
    more: list[str] = []
    ends = clock.monotonic() + _PATIENCE_S
    for name in names:
        if match_expression(text, name, access.engine).matches:
            (more if match_expression(from_start, name, access.engine).matches is False else meant).append(name)
        if clock.monotonic() > ends:
            break
    if more and meant:
        alternatives = "|" in _GROUPS.sub("", text)
        fix = f"^({text.removeprefix('^')})" if alternatives else f"^{text}"
        says = (
            f"{where} also matches {format_name_list(more)} because it is not anchored. "
            f"Use {_quote_regex_for_display(fix)}."
        )
        yield replace(template, code="unanchored", says=says, fix=fix)
    elif more and not text.endswith("$"):
        # An expression that ends with $ is meant to match suffixes, such as -dlq$.
        says = f"{where} matches {format_name_list(more)} because it is not anchored."
        yield replace(template, code="unanchored", says=says)


def _escape_dots(text: str) -> str:
    """Escape the dots in a name for use in a regex. Other special characters are not escaped."""
    return text.replace(".", r"\.")


def _audit_erlang_28_compatibility(
    access: AccessIndex, template: AccessFinding, where: str, names: Sequence[str]
) -> Iterator[AccessFinding]:
    """Report a permission regex that will match different names after an upgrade to Erlang 28."""
    if not access.engine.old:
        return
    after = Engine(old=False, bounded=True)
    differ = []
    ends = clock.monotonic() + _PATIENCE_S
    for name in names:
        now = match_expression(template.expression, name, access.engine).matches
        then = match_expression(template.expression, name, after).matches
        if now is not None and then is not None and now != then:
            differ.append(name)
        if clock.monotonic() > ends:
            break
    if differ:
        says = (
            f"{where} will give a different result for {format_name_list(differ)} after an upgrade to Erlang 28 or "
            "later."
        )
        yield replace(template, code="upgrade", says=says)


def _audit_slashes_in_topic_permissions(access: AccessIndex) -> Iterator[AccessFinding]:
    for (user, vhost), rows in sorted(access.topics.items()):
        for row in rows:
            for permission in ("write", "read"):
                text = getattr(row, permission)
                if "/" in text:
                    fix = text.replace("/", r"\.")
                    says = (
                        f"{user} in {vhost}: topic {permission} {_quote_regex_for_display(text)} contains a "
                        "slash, but RabbitMQ converts "
                        "slashes in MQTT topics to dots."
                    )
                    yield AccessFinding(
                        "topic_slash", FindingSeverity.WARNING, says, user, vhost, permission, text, fix
                    )


def format_name_list(names: Sequence[str]) -> str:
    """Return the first few names as a comma-separated list, followed by a count of the rest."""
    more = f" and {len(names) - _NAMED:,} more" if len(names) > _NAMED else ""
    return f"{', '.join(names[:_NAMED])}{more}"


def _quote_regex_for_display(expression: str) -> str:
    """Quote a regex for display, escaping control characters.

    Unlike `repr`, this doesn't double backslashes, so the user can copy the regex as shown.
    """
    return repr(expression).replace("\\\\", "\\")
