"""A permission check on all brokers: a user's permissions, or who can act on a queue or exchange."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from html import unescape
from itertools import islice
from typing import Final
from urllib.parse import urlencode

import msgspec
from django.urls import reverse
from django.utils.html import strip_tags
from django.utils.safestring import SafeString

from brokers.rabbitmq.permissions.decision import decide
from brokers.rabbitmq.permissions.model import PermissionRow, User
from brokers.rabbitmq.permissions.question import OPERATIONS, Question
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.charts.table import iso, safe
from dashboard.queries.access.allowed_users import anyone, can_give_themselves, vhosts_with
from dashboard.queries.access.index import natural
from dashboard.queries.access.user_or_vhost import of_user
from dashboard.queries.access.visible_permissions import UnreadError, VisibleAccess, may_see, visible_access
from dashboard.queries.access.words import with_code

# So many names that resemble the one that is asked for are offered, and so many lines are drawn; the file has all.
_SIMILAR: Final = 12
_SHOWN: Final = 500
# What can be asked of one queue or exchange.
OBJECT_OPERATIONS: Final[Mapping[str, str]] = {
    "queue.purge": "purge queue",
    "basic.consume": "consume from queue",
    "queue.delete": "delete queue",
    "basic.publish": "publish to exchange",
    "exchange.delete": "delete exchange",
}
_MAY: Final = {"yes": "Yes", "no": "No", "undecidable": "Undecidable", "gives": "Can grant itself access"}


@dataclass(frozen=True, slots=True)
class Line:
    """What one user may do in one vhost of one broker.

    `expressions`: configure, write and read, where everything is asked for. Else `may` says whether the user may do it,
    as a key of `_MAY`, and `why`.
    """

    broker: Broker
    vhost: str
    user: User
    may: str = ""
    why: SafeString | None = None
    expressions: Sequence[SafeString] = ()
    row: PermissionRow | None = None

    @property
    def verdict(self) -> str:
        """Whether the user may, in words."""
        return _MAY.get(self.may, "")


@dataclass(frozen=True, slots=True)
class SimilarName:
    """A name that resembles the one that is asked for, and the address of the question about it."""

    name: str
    url: str


@dataclass(frozen=True, slots=True)
class FleetAnswer:
    """An answer over all brokers. `unread`: brokers whose permissions can't be read, each with the reason.

    `objects`: in how many vhosts there is such a queue or exchange; None where everything is asked for.
    """

    read: tuple[VisibleAccess, ...]
    unread: tuple[tuple[Broker, str], ...]
    lines: tuple[Line, ...] = ()
    problem: str = ""
    objects: int | None = None
    similar: tuple[SimilarName, ...] = ()

    @property
    def shown(self) -> tuple[Line, ...]:
        """The lines that the page shows."""
        return self.lines[:_SHOWN]

    @property
    def more(self) -> int:
        """How many lines are left out."""
        return max(0, len(self.lines) - _SHOWN)

    @property
    def external(self) -> tuple[str, ...]:
        """The external auth backends that may decide differently."""
        return tuple(sorted({name for visible in self.read for name in visible.external}))


def brokers_seen(rights: Rights) -> list[Broker]:
    """Return the brokers whose permissions the member may see."""
    return [broker for broker in Broker.objects.order_by("name") if may_see(rights, broker.pk)]


def everywhere(rights: Rights, params: Mapping[str, str]) -> FleetAnswer:
    """Answer a question over all brokers.

    `params` has `user`, `operation` and `name`. Without the last two, the question is everything that the user may do.
    `vhost` limits the answer to one vhost.
    """
    user, operation, name = (params.get(field, "").strip() for field in ("user", "operation", "name"))
    only = params.get("vhost", "")
    if operation not in OBJECT_OPERATIONS:
        operation = ""
    if not operation and not user:
        return FleetAnswer((), (), problem="Enter a user or select an operation.")
    if operation and not name:
        return FleetAnswer((), (), problem=f"Enter the name of the {_kind(operation)}.")
    read, unread = [], []
    for broker in brokers_seen(rights):
        try:
            read.append(visible_access(rights, broker))
        except UnreadError as error:
            unread.append((broker, f"{error.sentence} {error.remedy}".strip()))
    if not operation:
        lines = tuple(
            line for visible in read for line in _everything(visible, user) if not only or line.vhost in {"", only}
        )
        return FleetAnswer(tuple(read), tuple(unread), lines)
    places = [(visible, vhost) for visible in read for vhost in vhosts_with(visible.index, {_kind(operation): name})]
    places = [(visible, vhost) for visible, vhost in places if only in {"", vhost}]
    lines = tuple(line for visible, vhost in places for line in _who(visible, vhost, user, operation, name))
    similar = () if places else tuple(_similar(read, user, operation, name, only))
    return FleetAnswer(tuple(read), tuple(unread), lines, objects=len(places), similar=similar)


def table(answer: FleetAnswer) -> Iterator[Sequence[str]]:
    """Return an answer as the rows of a file, each with the moment, the broker and its version."""
    origins = {
        visible.broker.pk: (iso(visible.at_ms), safe(visible.broker.name), visible.index.access.rabbitmq)
        for visible in answer.read
    }
    of_everything = answer.objects is None
    headings = ("configure", "write", "read") if of_everything else ("may", "why")
    yield ("read_at", "broker", "rabbitmq", "vhost", "user", "tags", *headings)
    for line in answer.lines:
        row = line.row
        rights = (row.configure, row.write, row.read) if row else (line.verdict, unescape(strip_tags(line.why or "")))
        where = (line.vhost, line.user.name, " ".join(line.user.tag_list))
        yield (*origins[line.broker.pk], *map(safe, (*where, *rights)))


def _everything(visible: VisibleAccess, user: str) -> Iterator[Line]:
    index, url = visible.index, reverse("pages:access_user", args=[visible.broker.pk])
    for line in of_user(index, user, url).lines:
        row = index.by_user[user][line.vhost]
        yield Line(visible.broker, line.vhost, line.user, expressions=line.expressions, row=row)
    account = index.access.users.get(user)
    if account is not None and "administrator" in account.tag_list:
        why = with_code("An administrator can grant itself any permission in any vhost.")
        yield Line(visible.broker, "", account, "gives", why)


def _who(visible: VisibleAccess, vhost: str, user: str, operation: str, name: str) -> Iterator[Line]:
    access = visible.index.access
    question = Question(user=user, vhost=vhost, operation=operation)
    question = msgspec.structs.replace(question, **{_kind(operation): name})
    people = [person for person in anyone(visible.index, question) if user in {"", person.user.name}]
    for person in people:
        yield Line(visible.broker, vhost, person.user, "yes" if person.sure else "undecidable", person.why)
    able = [admin for admin in can_give_themselves(visible.index, question) if user in {"", admin.name}]
    for account in able:
        yield Line(visible.broker, vhost, account, "gives", with_code("This user is a broker administrator."))
    if user in access.users and not people and not able:
        why = with_code(" ".join(decide(access, question).why))
        yield Line(visible.broker, vhost, access.users[user], "no", why)


def _similar(read: Iterable[VisibleAccess], user: str, operation: str, name: str, only: str) -> Iterator[SimilarName]:
    search, of_queues = name.casefold(), _kind(operation) == "queue"
    names = {
        other
        for visible in read
        for vhost, names in (visible.index.queues if of_queues else visible.index.exchanges).items()
        if only in {"", vhost}
        for other in names.all
        if search in other.casefold()
    }
    for other in islice(sorted(names, key=natural), _SIMILAR):
        params = {"user": user, "operation": operation, "name": other} | ({"vhost": only} if only else {})
        yield SimilarName(other, f"{reverse('pages:access_everywhere')}?{urlencode(params)}")


def _kind(operation: str) -> str:
    """Return what an operation is done to: a queue or an exchange."""
    return OPERATIONS[operation][0]
