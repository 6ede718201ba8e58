"""Audits RabbitMQ permissions for excessive access and for likely mistakes in their regexes."""

import hashlib
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import Final

import msgspec

from brokers.core import clock
from brokers.core.severity import RANKS, Severity
from brokers.rabbitmq.own_queues import is_replay_exchange
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, AccessIndex, PermissionRow
from brokers.rabbitmq.permissions.reach import TOKEN, NameSet, list_anchored_prefixes, matches_every_name
from brokers.rabbitmq.permissions.typos import Certainty, Repair, repair_expression

PERMISSIONS: Final = ("configure", "write", "read")
# The findings whose expression matches routing keys instead of names.
TOPIC_CODES: Final = frozenset({"topic_slash", "topic_mistyped"})
_PLAIN: Final = re.compile(r"[\w./:-]+")
_GLOB: Final = re.compile(r"\^?[\w./:-]*(?<![.)\]])\*\$?")
# Matches expressions like `^a|b$`, in which ^ anchors only the first alternative and $ only the last.
_HALF: Final = re.compile(r"\^[^()|]*(?:(?<![$\\])\|(?!\^)[^()|]*)+\$")
_GROUPS: Final = re.compile(r"(?<!\\)\((?:[^()\\]|\\.)*\)")
# The time limit for testing one expression against all names in a vhost.
_PATIENCE_S: Final = 1.0
_FEW_ADMINISTRATORS: Final = 3
_NAMED: Final = 3
# The hyphen is last, so that it is literal in a character class.
_SEPARATORS: Final = "._:/-"


@dataclass(frozen=True, slots=True)
class AccessFinding:
    """A problem found in a broker's users or permissions.

    If the problem is in a permission regex, `expression` is that regex and `fix` may suggest a replacement. If it
    affects several users or vhosts, `names` lists them. If it is about a whole permission entry, `patterns` has the
    entry's three regexes. `excess` has the names that `expression` matches by mistake.
    """

    code: str
    severity: Severity
    says: str
    user: str = ""
    vhost: str = ""
    permission: str = ""
    expression: str = ""
    fix: str = ""
    names: tuple[str, ...] = ()
    patterns: tuple[str, ...] = ()
    excess: tuple[str, ...] = ()

    @property
    def names_digest(self) -> str:
        """A short hash of `names` or `patterns`, or "" without either. An accepted risk reopens when it changes."""
        scope = self.names or self.patterns
        return hashlib.sha256(json.dumps(scope).encode()).hexdigest()[:32] if scope else ""


def audit_permissions(access: AccessIndex) -> list[AccessFinding]:
    """Return all findings about a broker's users and permissions, most severe first."""
    problems = [*_audit_users(access), *_audit_topic_permissions(access)]
    names = build_name_sets(access)
    for (_, vhost), row in sorted(access.rows.items()):
        for permission in PERMISSIONS:
            problems += _audit_expression(access, row, permission, names[vhost])
    return sorted(problems, key=_get_severity_sort_key)


def build_name_sets(access: AccessIndex) -> dict[str, NameSet]:
    """Return the queue and exchange names of each vhost that has permissions, except Warren's replay exchanges."""
    exchanges: dict[str, list[str]] = {}
    for vhost, name in access.exchanges:
        if not is_replay_exchange(name):
            exchanges.setdefault(vhost, []).append(name)
    return {
        vhost: NameSet((*access.queues.get(vhost, ()), *exchanges.get(vhost, ()), DEFAULT_EXCHANGE), access.engine)
        for vhost in {vhost for _, vhost in access.rows}
    }


def offer_fix(finding: AccessFinding, fix: str, names: NameSet) -> AccessFinding:
    """Add a fix and the names that it removes to a finding, unless the fix changes access to none of `names`."""
    before, after = names.find_reach(finding.expression), names.find_reach(fix)
    removed = before.matched - after.matched - after.undecided
    added = after.matched - before.matched - before.undecided
    return replace(finding, fix=fix, excess=tuple(sorted(removed))) if removed or added else finding


def _get_severity_sort_key(finding: AccessFinding) -> tuple[int | str, ...]:
    return RANKS[finding.severity], finding.code, finding.user, finding.vhost, finding.permission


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
        yield AccessFinding("administrators", Severity.WARNING, says, names=tuple(administrators))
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
            yield AccessFinding("guest", Severity.WARNING, says, user=name)
        if not vhosts and not user.tag_list:
            yield AccessFinding("no_access", Severity.NOTICE, f"{name} has no permissions in any vhost.", user=name)
        missing = sorted(access.vhosts - set(vhosts))
        if "monitoring" in user.tag_list and "administrator" not in user.tag_list and missing:
            says = (
                f"{name} can't monitor {format_name_list(missing)}. "
                "Monitoring requires permissions in each vhost, even empty ones."
            )
            yield AccessFinding("watcher", Severity.NOTICE, says, user=name, names=tuple(missing))
        open_ = sorted(everything.get(name, ()))
        if open_ and "administrator" not in user.tag_list:
            where = f"vhost {open_[0]}" if len(open_) == 1 else f"{len(open_)} vhosts: {format_name_list(open_)}"
            says = f"{name} has full permissions in {where}. The user can read, purge or delete every queue there."
            severity = Severity.NOTICE if len(open_) == 1 else Severity.WARNING
            yield AccessFinding("everything", severity, says, user=name, names=tuple(open_))


def _audit_expression(
    access: AccessIndex, row: PermissionRow, permission: str, names: NameSet
) -> Iterator[AccessFinding]:
    text = getattr(row, permission)
    if not text or matches_every_name(text, access.engine):
        return
    if typo := find_typo(access, row, permission, names):
        yield typo
    else:
        yield from _audit_regex_syntax(access, row, permission, names)


def find_typo(access: AccessIndex, row: PermissionRow, permission: str, names: NameSet) -> AccessFinding | None:
    """Return a finding with the repair, if a regex was mistyped or damaged by pasting."""
    text = getattr(row, permission)
    repair = _find_valid_repair(text, names, access.engine)
    if repair is None or matches_every_name(text, access.engine):
        return None
    # The repair must not cause the next finding, such as a missing anchor.
    repaired = msgspec.structs.replace(row, **{permission: repair.fix})
    others = (
        ()
        if matches_every_name(repair.fix, access.engine)
        else _audit_regex_syntax(access, repaired, permission, names)
    )
    fix = next((one.fix for one in others if one.fix), repair.fix)
    before, after = names.find_reach(text), names.find_reach(fix)
    added = sorted(after.matched - before.matched - before.undecided)
    removed = tuple(sorted(before.matched - after.matched - after.undecided))
    is_invalid = match_expression(text, "x", access.engine).invalid
    says = f"{row.user} in {row.vhost}: {permission} {_describe_repair(text, repair)}"
    if is_invalid:
        says += " It is not a valid regular expression, so it allows nothing."
    changes = [f"{verb} {format_name_list(found)}" for verb, found in (("allow", added), ("exclude", removed)) if found]
    says += f" Use {quote_regex_for_display(fix)}{' to ' if changes else ''}{' and '.join(changes)}."
    is_sure = is_invalid or repair.certainty >= (Certainty.POSSIBLE if changes else Certainty.CERTAIN)
    severity = Severity.WARNING if is_sure else Severity.NOTICE
    code = "invalid" if is_invalid else "mistyped"
    return AccessFinding(code, severity, says, row.user, row.vhost, permission, text, fix, excess=removed)


def suggest_valid_expression(text: str, engine: Engine) -> str:
    """Return the regex that an invalid one, such as `*.dlq`, probably stands for, or ""."""
    repair = _find_valid_repair(text, NameSet((), engine), engine)
    return repair.fix if repair else ""


def _find_valid_repair(text: str, names: NameSet, engine: Engine) -> Repair | None:
    repair = repair_expression(text, names)
    return None if repair is None or match_expression(repair.fix, "x", engine).invalid else repair


def _describe_repair(text: str, repair: Repair) -> str:
    return f"{quote_regex_for_display(text)} {', and '.join(repair.causes)}."


def _audit_regex_syntax(
    access: AccessIndex, row: PermissionRow, permission: str, names: NameSet
) -> Iterator[AccessFinding]:
    text = getattr(row, permission)
    where = f"{row.user} in {row.vhost}: {permission} {quote_regex_for_display(text)}"
    template = AccessFinding("", Severity.WARNING, "", row.user, row.vhost, permission, text)
    glob_fix = f"^{_escape_dots(text.strip('^$*'))}.*$" if _GLOB.fullmatch(text) else ""
    if match_expression(text, "x", access.engine).invalid:
        says = f"{where} is not a valid regular expression, so it allows nothing."
        finding = replace(template, code="invalid", says=says)
        yield offer_fix(finding, glob_fix, names) if glob_fix else finding
        return
    if glob_fix:
        says = f"{where} is a wildcard, but RabbitMQ expects a regular expression."
        yield _explain_fix(replace(template, code="glob", says=says), glob_fix, names)
    elif _HALF.fullmatch(text):
        says = f"{where} anchors only the start of the first alternative and the end of the last."
        yield _explain_fix(replace(template, code="half_anchored", says=says), f"^({text[1:-1]})$", names)
    elif (not text.startswith("^") or "|" in text) and list_anchored_prefixes(text) is None:
        yield from _audit_unanchored_expression(access, replace(template, code="unanchored"), where, names)
    yield from _audit_erlang_28_compatibility(access, template, where, names.names)


def _explain_fix(finding: AccessFinding, fix: str, names: NameSet) -> AccessFinding:
    finding = offer_fix(finding, fix, names)
    if not finding.fix:
        advice = f"No existing queue or exchange is affected, but {quote_regex_for_display(fix)} is safer."
        return replace(finding, says=f"{finding.says} {advice}")
    effect = f" to exclude {format_name_list(finding.excess)}" if finding.excess else ""
    return replace(finding, says=f"{finding.says} Use {quote_regex_for_display(finding.fix)}{effect}.")


def _audit_unanchored_expression(
    access: AccessIndex, template: AccessFinding, where: str, names: NameSet
) -> Iterator[AccessFinding]:
    """Report a regex that would match fewer names if it were anchored."""
    text = template.expression
    matched = names.find_reach(text).matched
    fix = _anchor_expression(text, matched)
    if not matched or match_expression(fix, "x", access.engine).invalid:
        return
    finding = offer_fix(template, fix, names)
    if not finding.excess:
        return
    problem = f"matches {format_name_list(finding.excess)} because it is not anchored."
    if len(finding.excess) < len(matched):
        yield replace(finding, says=f"{where} also {problem} Use {quote_regex_for_display(fix)}.")
    elif not text.endswith("$"):
        # Anchored, the regex would match nothing, so only the user knows what was intended. A regex that ends with $
        # is meant to match suffixes, such as -dlq$.
        yield replace(finding, says=f"{where} {problem}", fix="")


def _anchor_expression(text: str, matched: frozenset[str]) -> str:
    if not _PLAIN.fullmatch(text):
        return f"^({text.removeprefix('^')})" if "|" in _GROUPS.sub("", text) else f"^{text}"
    # `orders` usually means orders.created and orders.paid, which `^orders$` would cut off.
    separators = [one for one in _SEPARATORS if any(name.startswith(text + one) for name in matched)]
    if not separators:
        return f"^{_escape_dots(text)}" + ("" if text[-1] in _SEPARATORS else "$")
    separator = _escape_dots(separators[0]) if len(separators) == 1 else f"[{''.join(separators)}]"
    return f"^{_escape_dots(text)}({separator}|$)" if text in matched else f"^{_escape_dots(text)}{separator}"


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


def _audit_topic_permissions(access: AccessIndex) -> Iterator[AccessFinding]:
    no_names = NameSet((), access.engine)
    for (user, vhost), rows in sorted(access.topics.items()):
        for row, permission in product(rows, ("write", "read")):
            text, where = getattr(row, permission), f"{user} in {vhost}: topic {permission}"
            # Read is checked against binding keys, in which # and * are ordinary text.
            has_binding_key = permission == "read" and re.search(r"#|\\\*", text)
            repair = None if has_binding_key else _find_valid_repair(text, no_names, access.engine)
            fix = "".join(map(_replace_slash, TOKEN.findall(repair.fix if repair else text)))
            if repair:
                says = f"{where} {_describe_repair(text, repair)} Use {quote_regex_for_display(fix)}."
                severity = Severity.WARNING if repair.certainty is Certainty.CERTAIN else Severity.NOTICE
                yield AccessFinding("topic_mistyped", severity, says, user, vhost, permission, text, fix)
            elif fix != text:
                says = (
                    f"{where} {quote_regex_for_display(text)} contains a slash, but RabbitMQ converts slashes in "
                    "MQTT topics to dots."
                )
                yield AccessFinding("topic_slash", Severity.WARNING, says, user, vhost, permission, text, fix)


def _replace_slash(part: str) -> str:
    if part.startswith("["):
        # A class such as [./] already treats dots like slashes.
        return part if "." in part else part.replace("/", ".")
    return r"\." if part in {"/", r"\/"} else part


def format_name_list(names: Sequence[str]) -> str:
    """Return the first few names as a comma-separated list, followed by a count of the rest."""
    more = f" and {len(names) - _NAMED:,} more" if len(names) > _NAMED else ""
    return f"{', '.join(names[:_NAMED])}{more}"


def quote_regex_for_display(expression: str) -> str:
    """Escape control characters. Unlike `repr`, don't double backslashes, so that the user can copy the regex."""
    text = repr(expression).replace("\\\\", "\\")
    # Pages unescape a text in single quotes, which would hide a doubled backslash or an invisible character.
    is_ambiguous = "\\\\" in expression or not expression.isprintable()
    return f'"{text[1:-1]}"' if is_ambiguous and '"' not in text else text
