"""Checks a definitions file for import errors, plain-text passwords and other mistakes."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from brokers.access.files.contents import FileUser, Unresolved
from brokers.access.files.read import PermissionFile
from brokers.core.severity import RANKS, Severity
from brokers.rabbitmq.permissions.expression import Engine
from brokers.rabbitmq.permissions.findings import PERMISSIONS, AccessFinding, format_name_list, offer_fix
from brokers.rabbitmq.permissions.model import (
    DEFAULT_EXCHANGE,
    Definitions,
    PermissionRow,
    TopicRow,
)
from brokers.rabbitmq.permissions.reach import NameSet

_TAGS: Final = frozenset({"administrator", "monitoring", "policymaker", "management", "impersonator", "protected"})
# A real password can contain any of these characters, so only a whole placeholder counts.
_VARIABLE: Final = re.compile(r"\{\{.+\}\}|<%.+%>|\$\{\w+\}|\$\(\w+\)|\$[A-Z_]+|__[A-Z_]+__|ENC\[.+\]")
# Matches expressions such as `^merchant1.*`, where a name that ends in a digit can be followed by anything.
_OPEN_NUMBER: Final = re.compile(r"\^([\w-]*\d)(?:\.[*+])?")


def check_definitions_file(file: PermissionFile) -> list[AccessFinding]:
    """Return the findings for a valid definitions file, most severe first."""
    findings = [
        *_list_unresolved_entries(file.unresolved),
        # The users of a partial list may be defined elsewhere.
        *(() if file.note else _check_for_undefined_users_and_vhosts(file.definitions)),
        *_check_users(file.users),
        *_check_topic_permissions(file.definitions.topic_permissions),
        *_check_for_overly_broad_patterns(file.definitions),
    ]
    return sorted(findings, key=lambda finding: (RANKS[finding.severity], finding.code, finding.user))


def _list_unresolved_entries(entries: Iterable[Unresolved]) -> Iterator[AccessFinding]:
    by_place: dict[str, dict[str, None]] = defaultdict(dict)
    for entry in entries:
        by_place[entry.place][entry.reason] = None
    for place, reasons in by_place.items():
        yield AccessFinding("unresolved", Severity.WARNING, f"Unresolved entry at {place}: {', and '.join(reasons)}.")


def _check_for_undefined_users_and_vhosts(file: Definitions) -> Iterator[AccessFinding]:
    rows: list[PermissionRow | TopicRow] = [*file.permissions, *file.topic_permissions]
    users = {row.user for row in rows} - {user.name for user in file.users} if file.users else set()
    vhosts = {row.vhost for row in rows} - {vhost.name for vhost in file.vhosts} if file.vhosts else set()
    for what, names in (("user", users), ("vhost", vhosts)):
        if names:
            says = (
                f"The file has permissions for {format_name_list(sorted(names))} but defines no such {what}. "
                "RabbitMQ will reject the file."
            )
            yield AccessFinding(f"no_such_{what}", Severity.CRITICAL, says, names=tuple(sorted(names)))


def _check_users(users: Iterable[FileUser]) -> Iterator[AccessFinding]:
    for user in users:
        if user.password is not None and not _VARIABLE.fullmatch(str(user.password)):
            says = f"The file contains {user.name}'s password in plain text. Anyone who can read the file can sign in."
            yield AccessFinding("plain_password", Severity.CRITICAL, says, user=user.name)
        elif user.password is None and not user.password_hash:
            says = f"{user.name} has no password, so password authentication will fail."
            yield AccessFinding("no_password", Severity.NOTICE, says, user=user.name)
        strange = sorted(set(user.tag_list) - _TAGS)
        if strange:
            says = f"{user.name} has the unknown tag {format_name_list(strange)}, which grants no permissions."
            yield AccessFinding("unknown_tag", Severity.NOTICE, says, user=user.name, names=tuple(strange))


def _check_topic_permissions(rows: Iterable[TopicRow]) -> Iterator[AccessFinding]:
    for row in rows:
        if row.exchange in {"", DEFAULT_EXCHANGE}:
            says = f"{row.user} in {row.vhost}: topic permissions on the default exchange have no effect."
            yield AccessFinding("topic_default", Severity.WARNING, says, row.user, row.vhost)


def _check_for_overly_broad_patterns(file: Definitions) -> Iterator[AccessFinding]:
    """Find permission patterns such as `^merchant1.*`, which also matches `merchant10` by accident."""
    # Applications often declare their queues at run time and name them after their user.
    users = [user.name for user in file.users]
    by_vhost = {vhost: list(users) for vhost in {row.vhost for row in file.permissions}}
    for queue in file.queues:
        by_vhost.setdefault(queue.vhost, []).append(queue.name)
    names = {vhost: NameSet(found, Engine()) for vhost, found in by_vhost.items()}
    for row in file.permissions:
        for permission in PERMISSIONS:
            text = getattr(row, permission)
            if number := _OPEN_NUMBER.fullmatch(text):
                finding = AccessFinding("open_number", Severity.WARNING, "", row.user, row.vhost, permission, text)
                finding = offer_fix(finding, f"^{number[1]}([^0-9].*)?$", names[row.vhost])
                if finding.excess:
                    says = (
                        f"{row.user} in {row.vhost}: {permission} {text!r} also matches names with the same prefix, "
                        f"such as {format_name_list(finding.excess)}. Use {finding.fix!r}."
                    )
                    yield replace(finding, says=says)
