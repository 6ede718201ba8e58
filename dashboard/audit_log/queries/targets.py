"""Describes what an audited action changed, and for whom, from its subject and stored details.

Nothing is stored, so old entries read the same as new ones.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from brokers.rabbitmq.errors import truncate_as_single_line
from dashboard.accounts.models import AuditEntry

# The details that are shown beside the subject, in this order. A key means the same in every action that has it.
_PHRASES: Final = {
    "changes": "{}",
    "names": "{}",
    "steps": "{}",
    "queue": "{}",
    "queues": "{}",
    "include": "{}",
    "exclude": "except {}",
    "vhosts": "{}",
    "patterns": "{}",
    "added": "added: {}",
    "changed": "changed: {}",
    "deleted": "deleted: {}",
    "grant": "{}",
    "grants": "{}",
    "name": "named {}",
    "role_limit": "at most {}",
    "user": "user {}",
    "owner": "owner {}",
    "broker": "on {}",
    "vhost": "vhost {}",
    "exchange": "exchange {}",
    "key": "routing key {}",
    "routing_key": "routing key {}",
    "node": "node {}",
    "to": "to {}",
    "configure": "configure {}",
    "write": "write {}",
    "read": "read {}",
    "tags": "tags: {}",
    "rule": "rule {}",
    "problem": "{}",
    "finding": "{}",
    "decision": "decision: {}",
    "header": "header {}",
    "format": "as {}",
    "browser": "{}",
    "reason": "reason: {}",
}
# A gateway client chooses the keys of its request body. Only these have an effect on the broker.
_BODY_KEYS: Final = ("configure", "write", "read", "tags", "routing_key")
_LISTED: Final = 3
_ID: Final = re.compile(r"(plan|replay|job) \d+")
# A stored `ChangeDescription`, up to its values.
_ACCESS_CHANGE: Final = re.compile(r"(.+?): (created|deleted|changed|set|cleared|new password)([^(]*)", re.DOTALL)
_VERBS: Final = {"changed": "", "new password": "has a new password"}


def describe_target(entry: AuditEntry, details: Mapping[str, Any], changed_fields: Sequence[str] = ()) -> str:
    """Return text such as "noor (operator on shop)". Pass only the `details` that the reader may see."""
    subject = entry.subject or entry.vhost
    facts = list(_iter_facts(details, shown=(subject, entry.vhost)))
    if changed_fields:
        facts.append(f"changed: {_format_list(changed_fields)}")
    if facts and (not subject or has_only_id(entry)):
        subject, facts = facts[0], [*facts[1:], subject]
    more = "; ".join(filter(None, facts))
    return f"{subject} ({more})" if more else subject or entry.broker_name


def has_only_id(entry: AuditEntry) -> bool:
    """Return whether the entry's subject is an ID, such as "plan 3", instead of a name."""
    return _ID.fullmatch(entry.subject) is not None


def _iter_facts(details: Mapping[str, Any], shown: Sequence[str]) -> Iterator[str]:
    values = _flatten(details)
    for key, phrase in _PHRASES.items():
        value = values.get(key)
        names = [value] if isinstance(value, str) else list(value) if isinstance(value, list | dict) else []
        names = [name for name in names if name and isinstance(name, str)]
        if key == "changes":
            names = list(map(_shorten_access_change, names))
        if any(name not in shown for name in names):
            yield phrase.format(_format_list(names))


def _flatten(details: Mapping[str, Any]) -> dict[str, Any]:
    """Return the details with an operation's values, or a gateway request's path and body, at the top level."""
    body, path, values = (
        one if isinstance(one := details.get(key), dict) else {} for key in ("body", "names", "values")
    )
    flat = {key: body[key] for key in _BODY_KEYS if key in body} | values | dict(details)
    if isinstance(flat.get("names"), dict):
        # The subject already has every part of the path except the vhost.
        flat |= {"names": None, "vhost": path.get("vhost")}
    if details.get("prune"):
        flat["deleted"] = details.get("others")
    if details.get("same") and not any(flat.get(key) for key in ("added", "changed", "deleted")):
        flat["changed"] = "nothing"
    # For a change of retention, `to` holds the new settings.
    return flat if isinstance(flat.get("to"), str) else flat | {"to": None}


def _shorten_access_change(text: str) -> str:
    """Turn "Permissions of ada in shop: changed (read …)" into "ada in shop", and keep any other verb."""
    match = _ACCESS_CHANGE.match(text)
    if match is None:
        return text
    what = f"{match[1][:1].lower()}{match[1][1:]}".removeprefix("permissions of ")
    did = f"{match[2]}{match[3]}".replace(",", "").strip()
    return f"{what} {_VERBS.get(did, did)}".strip()


def _format_list(names: Sequence[str]) -> str:
    # Stored lists are capped, so the number of other names is unknown.
    listed = [truncate_as_single_line(name, 120) for name in names[:_LISTED]]
    return ", ".join([*listed, "…"] if len(names) > _LISTED else listed)
