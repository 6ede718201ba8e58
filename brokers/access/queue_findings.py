"""Finds the users who can read, purge or delete queues that are not their own."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence, Set
from functools import cache, lru_cache
from typing import Final

from brokers.access.exchange_findings import OTHER_EXCHANGES, iter_exchange_findings
from brokers.access.queue_facts import QueueFacts
from brokers.core.severity import Severity
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.libraries.client_names import list_name_prefixes
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import AccessFinding, format_name_list
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, AccessIndex, PermissionRow
from brokers.rabbitmq.permissions.reach import NameSet, Reach, matches_arbitrary_names, matches_every_name

OTHER_QUEUES: Final = "other_queues"
# The findings that report a part of full permissions, once per user and vhost.
OVERREACH_CODES: Final = frozenset({OTHER_QUEUES, OTHER_EXCHANGES})


class QueueAudit:
    """Matches permissions against durable queues once, so that findings are cheap to update as usage changes."""

    def __init__(self, access: AccessIndex) -> None:
        self._access = access
        self._rows = defaultdict[str, list[PermissionRow]](list)
        for row in access.rows.values():
            self._rows[row.vhost].append(row)
        self._durable = {vhost: self._build_name_set(access.queues.get(vhost, ())) for vhost in self._rows}
        # Each vhost's last findings, and the facts that they are based on.
        self._last: dict[str, tuple[object, list[AccessFinding]]] = {}

    def reuse_matches(self, other: QueueAudit) -> None:
        """Share the cached matches of an audit of the same queues."""
        self._durable |= other._durable
        self._last.clear()

    def match_durable_queues(self) -> None:
        """Do the slow part of `list_findings` in advance. This needs no database."""
        for vhost, rows in self._rows.items():
            for expression in {text for row in rows for text in (row.configure, row.read)}:
                self._durable[vhost].find_reach(expression)

    def list_findings(self, facts: QueueFacts) -> list[AccessFinding]:
        """Return the findings about others' queues and exchanges, also for users with full permissions."""
        findings = list(iter_exchange_findings(self._access, facts))
        administrators = {name for name, user in self._access.users.items() if "administrator" in user.tag_list}
        for vhost in self._rows:
            inputs, last = facts.get_queue_inputs(vhost), self._last.get(vhost)
            if last is None or last[0] != inputs:
                last = self._last[vhost] = inputs, self._audit_vhost(vhost, facts, administrators)
            findings += last[1]
        return findings

    def _audit_vhost(self, vhost: str, facts: QueueFacts, administrators: Set[str]) -> list[AccessFinding]:
        audited = [row for row in self._rows[vhost] if row.user != facts.management_user]
        queues = self._durable[vhost], self._build_name_set(facts.non_durable.get(vhost, ()))
        owners = {name: facts.find_owners(vhost, name) for part in queues for name in part.names}
        return list(_VhostAudit(vhost, audited, queues, owners, self._access.engine).iter_findings(administrators))

    def _build_name_set(self, queues: Iterable[str]) -> NameSet:
        return NameSet((name for name in queues if not is_own_queue(name)), self._access.engine)


def drop_covered_findings(findings: Iterable[AccessFinding], covering: Iterable[AccessFinding]) -> list[AccessFinding]:
    """Drop each finding in OVERREACH_CODES that an `everything` finding in `covering` already reports."""
    covered = {(one.user, vhost) for one in covering if one.code == "everything" for vhost in one.names}
    return [one for one in findings if one.code not in OVERREACH_CODES or (one.user, one.vhost) not in covered]


class _VhostAudit:
    def __init__(
        self,
        vhost: str,
        rows: Sequence[PermissionRow],
        queues: tuple[NameSet, NameSet],
        owners: dict[str, frozenset[str]],
        engine: Engine,
    ) -> None:
        self._vhost, self._rows, self._owners, self._engine = vhost, rows, owners, engine
        self._unknown = frozenset(name for name, users in owners.items() if not users)
        self._users_by_patterns = defaultdict[tuple[str, str], list[str]](list)
        for row in rows:
            self._users_by_patterns[row.configure, row.read].append(row.user)
        expressions = {text for patterns in self._users_by_patterns for text in patterns}
        self._reach = {text: _find_combined_reach(text, *queues) for text in expressions}

    def iter_findings(self, administrators: Set[str]) -> Iterator[AccessFinding]:
        own = defaultdict[str, set[str]](set)
        for queue, users in self._owners.items():
            for user in users:
                own[user].add(queue)
        for queue, user in self._presume_owners().items():
            own[user].add(queue)
        describe = cache(self._describe)
        for row in self._rows:
            own_queues = frozenset(own.get(row.user, ()))
            # Broad patterns are expected of an administrator, so only existing queues count.
            if row.user in administrators and len(own_queues) == len(self._owners):
                continue
            severity, text = describe(row.configure, row.read, own_queues)
            if text:
                if _can_use_default_exchange(row.write, self._engine):
                    text += f" The user can also publish to any queue through {DEFAULT_EXCHANGE}."
                patterns = row.configure, row.write, row.read
                yield AccessFinding(
                    OTHER_QUEUES, severity, f"{row.user} {text}", row.user, row.vhost, patterns=patterns
                )

    def _presume_owners(self) -> dict[str, str]:
        """Return the evident owner of each queue that nobody was seen using, so that confined users get no finding.

        That is the user the queue is named after, or else the only user confined to the queue's namespace, or else the
        only user with access. A pattern that matches arbitrary names is no evidence.
        """
        if not self._unknown:
            return {}
        prefixes = {name: list_name_prefixes(name) for name in self._owners}
        seen_in = defaultdict[str, set[str]](set)
        for name, owners in self._owners.items():
            seen_in[prefixes[name][0]] |= owners
        user_counts, granted_to = Counter[str](), dict[str, str]()
        confined = defaultdict[str, list[str]](list)
        for patterns, users in self._users_by_patterns.items():
            reached = set[str]().union(*(names for text in patterns for names in self._reach[text]))
            user_counts.update(dict.fromkeys(reached & self._unknown, len(users)))
            specific = [text for text in patterns if not matches_arbitrary_names(text, self._engine)]
            granted = set[str]().union(*(self._reach[text].matched for text in specific))
            has_one_namespace = len({prefixes[name][0] for name in granted}) == 1
            for name in granted & self._unknown:
                granted_to[name] = users[0]
                seen = seen_in[prefixes[name][0]]
                if has_one_namespace or len(seen) == 1:
                    confined[name] += users if has_one_namespace else seen.intersection(users)
        presumed, all_users = {}, {row.user for row in self._rows}
        for name in self._unknown:
            if namesakes := all_users.intersection(prefixes[name]):
                presumed[name] = max(namesakes, key=len)
            elif len(confined[name]) == 1:
                presumed[name] = confined[name][0]
            elif user_counts[name] == 1 and name in granted_to:
                presumed[name] = granted_to[name]
        return presumed

    def _describe(self, configure: str, read: str, own: frozenset[str]) -> tuple[Severity, str]:
        """Return a finding's severity and its text after the user's name. The text is empty if there is no finding."""
        deletable, readable = self._reach[configure].matched - own, self._reach[read].matched - own
        reached, where = deletable | readable, f" in {self._vhost}"
        known, unknown = reached - self._unknown, reached & self._unknown
        deletes_all, reads_all = (matches_every_name(text, self._engine) for text in (configure, read))
        clauses = []
        if known:
            actions = _describe_actions(deletable & known, readable & known)
            whose = "another application" if len(known) == 1 else "other applications"
            clauses.append(f"can {actions} of {whose}{where}: {format_name_list(sorted(known))}.")
        elif deletes_all or reads_all:
            verbs = (
                "read, purge or delete" if deletes_all and reads_all else "delete" if deletes_all else "read or purge"
            )
            clauses.append(f"can {verbs} every queue{where}.")
            deletable, readable = frozenset() if deletes_all else deletable, frozenset() if reads_all else readable
            unknown = deletable | readable
        if unknown:
            actions = _describe_actions(deletable & unknown, readable & unknown)
            start = f"can also {actions}" if clauses else f"can {actions}{where}"
            clauses.append(f"{start} whose application is unknown: {format_name_list(sorted(unknown))}.")
        maybe_deletable, maybe_readable = self._reach[configure].undecided - own, self._reach[read].undecided - own
        if maybe_deletable or maybe_readable:
            actions = _describe_actions(maybe_deletable, maybe_readable)
            clauses.append(f"may be able to {actions}{where} for which Warren couldn't evaluate the pattern.")
        return Severity.WARNING if known else Severity.NOTICE, " The user ".join(clauses)


def _find_combined_reach(expression: str, durable: NameSet, non_durable: NameSet) -> Reach:
    reach = durable.find_reach(expression)
    if not non_durable.names:
        return reach
    more = non_durable.find_reach(expression)
    return Reach(reach.matched | more.matched, reach.undecided | more.undecided)


def _describe_actions(deletable: Set[str], readable: Set[str]) -> str:
    counts = {"delete": len(deletable), "read or purge": len(readable)}
    if deletable == readable:
        counts = {"read, purge or delete": len(deletable)}
    return " and ".join(f"{verb} {format_count_with_noun(count, 'queue')}" for verb, count in counts.items() if count)


@lru_cache(maxsize=50_000)
def _can_use_default_exchange(write: str, engine: Engine) -> bool:
    return bool(match_expression(write, DEFAULT_EXCHANGE, engine).matches)
