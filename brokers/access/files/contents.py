"""Collects what the readers find in a file. An entry is either understood, or listed as unresolved."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from brokers.core.text_encoding import FileError
from brokers.rabbitmq.permissions.model import Definitions, Exchange, PermissionRow, Queue, TopicRow, User

UNNAMED: Final = "(unnamed)"
# Jinja, Go and ERB templates, shell and Kubernetes variables, and values that SOPS encrypted.
PLACEHOLDER: Final = re.compile(
    r"\{\{|\{%|<%|(?<!\\)\$(?:\{|\([A-Za-z]|[A-Z_]{2})|^\$[a-z]|^ENC\[|^__[A-Z_]+__$|^<[\w -]+>$"
)
_QUOTED_CHARACTERS: Final = 60


class Unknown(NamedTuple):
    """A value that the file doesn't determine. `reason` completes "the user …", and `label` stands for a name."""

    reason: str
    label: str = ""


class Unresolved(NamedTuple):
    """An entry that was not fully understood. A `user` or `vhost` of None can be any."""

    place: str
    reason: str
    user: str | None = None
    vhost: str | None = None
    # False if the entry can't change who may perform an operation, as with a tag.
    grants: bool = True


class FileUser(User, frozen=True):
    """A user in a definitions file. Warren only checks whether the password fields are set."""

    password: Any = None
    password_hash: Any = None


@dataclass
class Contents:
    """`definitions` and `users` are from whole definitions. The other fields have single entries."""

    definitions: list[Definitions] = field(default_factory=list)
    users: list[FileUser] = field(default_factory=list)
    rows: dict[tuple[str, str], PermissionRow] = field(default_factory=dict)
    topics: dict[tuple[str, str, str], TopicRow] = field(default_factory=dict)
    tags: dict[str, list[str]] = field(default_factory=dict)
    queues: list[Queue] = field(default_factory=list)
    exchanges: list[Exchange] = field(default_factory=list)
    unresolved: list[Unresolved] = field(default_factory=list)
    # What the readers took for granted, as sentences.
    assumptions: set[str] = field(default_factory=set)
    # The mappings that a reader understood, by ID. A YAML alias repeats a mapping elsewhere.
    claimed: dict[int, object] = field(default_factory=dict)

    def claim(self, mapping: object) -> None:
        self.claimed[id(mapping)] = mapping

    def add_permission(self, place: str, user: object, vhost: object, values: Mapping[str, object]) -> None:
        """`values` has the patterns, and `exchange` for a topic permission. An unknown name gets a label."""
        for name, value in values.items():
            if not isinstance(value, str | Unknown | None):
                raise FileError(f"Invalid permissions at {place}, {name}: Enter text.")
        reasons = {name: explain(value) for name, value in values.items()}
        reasons |= {"user": explain(user or None), "vhost": explain(vhost or None)}
        known = [None if reasons[name] else str(value) for name, value in (("user", user), ("vhost", vhost))]
        self.unresolved += (
            Unresolved(place, f"{name} {why}", known[0], known[1]) for name, why in reasons.items() if why
        )
        key = (_name(place, "user", user), _name(place, "vhost", vhost))
        # An unknown pattern is left empty, so that the others can be audited.
        texts = {name: "" if reasons[name] else str(value) for name, value in values.items()}
        is_whole = not any(reasons[name] for name in values)
        if "exchange" in texts:
            self.topics |= {(*key, texts["exchange"]): TopicRow(*key, **texts)} if is_whole else {}
        elif self.rows.setdefault(key, row := PermissionRow(*key, **texts)) != row and is_whole:
            raise FileError(
                f"The file has different permissions for the same user and vhost: {row.user} in {row.vhost}. "
                "Check each of them in a separate file."
            )

    def add_user(self, place: str, name: object, tags: object) -> None:
        listed = tags if isinstance(tags, list) else [tags or ""]
        unknown_tag = next(filter(None, map(explain, listed)), "")
        for what, why in (("user", explain(name or None)), ("a tag", unknown_tag)):
            if why:
                self.unresolved.append(Unresolved(place, f"{what} {why}", grants=False))
        user = _name(place, "user", name)
        # Which of several entries for a user applies can depend on a condition.
        known = () if unknown_tag else User(user, tags or ()).tag_list
        self.tags[user] = list(dict.fromkeys((*self.tags.get(user, ()), *known)))

    def add_object(self, place: str, kind: str, name: object, vhost: object, exchange_type: object = None) -> None:
        if why := explain(name or None) or explain(vhost or None):
            self.unresolved.append(Unresolved(place, f"{kind} name or vhost {why}", grants=False))
        elif kind == "queue":
            self.queues.append(Queue(str(name), str(vhost)))
        else:
            self.exchanges.append(
                Exchange(str(name), str(vhost), "direct" if explain(exchange_type) else str(exchange_type))
            )


def explain(value: object) -> str:
    """Return why a value is not known text, or "" if it is."""
    if isinstance(value, Unknown):
        return value.reason
    if not isinstance(value, str):
        return "is not set" if value is None else "is not text"
    return f"is the placeholder {value[:_QUOTED_CHARACTERS]!r}" if PLACEHOLDER.search(value) else ""


def _name(place: str, what: str, value: object) -> str:
    if isinstance(value, Unknown) and value.label:
        return value.label
    return f"({what} at {place})" if explain(value or None) else str(value)
