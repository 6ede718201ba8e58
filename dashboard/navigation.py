"""What the shell around every page shows: the rooms that a person may enter, and the brokers to switch between.

It is drawn on every page, so it is cheap: one query each for brokers, firing alerts, the inbox and the replays that go
on, and one more for people who see only some vhosts of a broker, whose queues have to be counted. Nothing is asked for
an answer without a shell (a table's rows for htmx).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from django.db.models import Count
from django.http import HttpRequest
from django.urls import reverse
from django.utils.functional import SimpleLazyObject

from brokers import leases
from brokers.collect.answers.costs import decode
from brokers.collect.state import state_of
from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.models import User
from dashboard.accounts.rights import Rights, Role, rights_for
from dashboard.accounts.words import scope_words
from dashboard.lists.dead_letters.letter_count import cached_letter_count
from dashboard.queries.access.visible_permissions import may_see
from dashboard.queries.alerts.visible_alerts import firing_count
from dashboard.queries.collector.page import STATES
from dashboard.queries.figures.figure_age import LateFigures, late_figures, watched_brokers
from dashboard.queries.letters.inbox import inbox_count
from dashboard.queries.replays.visible_replays import under_way

_ACCESS = "pages:access"
_ACCESS_EVERYWHERE = "pages:access_everywhere"
_WITHOUT_BROKERS = ("/settings/users", "/settings/audit", "/tokens", "/password", "/components")
_SEPARATORS = str.maketrans("@.-_+", "     ")


@dataclass(frozen=True, slots=True)
class Link:
    """One entry of the sidebar. `key` is the letter that leads there after `g`; `phone` puts it into the bar below.

    `tone` colours the count: `dead` for dead letters, `critical` for alerts.
    """

    label: str
    icon: str
    url: str
    key: str
    count: str = ""
    current: bool = False
    phone: bool = False
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Section:
    """Rooms under one heading; the first has none."""

    heading: str
    rooms: tuple[Link, ...]


@dataclass(frozen=True, slots=True)
class BrokerChoice:
    """One broker of the switcher, with its state in a word and an icon. `url` is the present page, of that broker."""

    id: int
    name: str
    url: str
    word: str
    icon: str
    queues: int | None
    current: bool = False


@dataclass(frozen=True, slots=True)
class Navigation:
    """The whole shell. `all_url` is the present page over all brokers; `here` is the broker that the page is of."""

    sections: tuple[Section, ...]
    brokers: tuple[BrokerChoice, ...]
    here: BrokerChoice | None
    all_url: str
    username: str
    initials: str
    role: str
    # Brokers of the page whose figures are late; None on a page that shows no broker.
    late: LateFigures | None = None

    @property
    def rooms(self) -> list[Link]:
        """Every room, in the sidebar's order."""
        return [room for section in self.sections for room in section.rooms]


def navigation(request: HttpRequest) -> dict[str, Any]:
    """Return the context of every template: `nav`, None for somebody who is not signed in."""
    return {"nav": SimpleLazyObject(lambda: _of_request(request))}


def _of_request(request: HttpRequest) -> Navigation | None:
    user = getattr(request, "user", None)
    if not isinstance(user, User):
        return None
    match = request.resolver_match
    broker_id = match.kwargs.get("broker_id") if match and request.path.startswith("/brokers/") else None
    return shell(rights_for(request), request.path, broker_id, leases.now_ms())


def shell(rights: Rights, path: str, broker_id: int | None, now_ms: int) -> Navigation:
    """Return the shell of a page at `path`, which is one of broker `broker_id` or of none. Three or four queries."""
    rows = [row for row in watched_brokers() if rights.sees_broker(row.pk)]
    counted = _queue_counts(rights, rows)
    here_url, all_url = _same_page(path)
    brokers = tuple(
        BrokerChoice(
            id=row.pk,
            name=row.name,
            url=reverse(here_url if here_url != _ACCESS or may_see(rights, row.pk) else "pages:broker", args=[row.pk]),
            word=STATES[state_of(row, now_ms).condition][0],
            icon=STATES[state_of(row, now_ms).condition][1],
            queues=counted.get(row.pk),
            current=row.pk == broker_id,
        )
        for row in rows
    )
    here = next((choice for choice in brokers if choice.current), None)
    sections = (
        Section(
            "", (*_everywhere(path, brokers, here), *_alerts(rights, path, brokers), *_access(rights, path, brokers))
        ),
        *((Section(here.name, _of_broker(rights, path, here)),) if here else ()),
        Section("Messages", _messages(rights, path, brokers, now_ms)),
        Section("Warren", _settings(rights, path, rows)),
    )
    return Navigation(
        sections=tuple(section for section in sections if section.rooms),
        brokers=brokers,
        here=here,
        all_url=reverse(all_url),
        username=rights.username,
        initials=initials(rights.username),
        role=role_words(rights, {row.pk: row.name for row in rows}),
        late=None if path.startswith(_WITHOUT_BROKERS) else late_figures(rights, rows, now_ms, broker_id),
    )


def _same_page(path: str) -> tuple[str, str]:
    """Return the names of the page that is shown: of one broker, and over all."""
    if "/dead-letters" in path:
        return "pages:broker_dead_letters", "pages:dead_letters"
    if "/exchange" in path:
        return "pages:broker_exchanges", "pages:exchanges"
    if "/shovels" in path:
        return "pages:broker_shovels", "pages:shovels"
    if "/connection" in path:
        return "pages:broker_connections", "pages:connections"
    if path == reverse(_ACCESS_EVERYWHERE) or (path.startswith("/brokers/") and "/access" in path):
        return _ACCESS, _ACCESS_EVERYWHERE
    if path == reverse("pages:queues") or path.endswith(("/queues", "/queue", "/queue/messages")):
        return "pages:broker_queues", "pages:queues"
    return "pages:broker", "pages:fleet"


def initials(username: str) -> str:
    """Return the two letters of a person's round mark: `OC` for on-call or oc, `M` for m."""
    words = username.translate(_SEPARATORS).split()
    letters = "".join(word[0] for word in words[:2]) if len(words) > 1 else username[:2]
    return letters.upper()


def role_words(rights: Rights, names: dict[int, str]) -> str:
    """Say what a person may do, briefly: `operator on all brokers`, `viewer on shop, vhosts tenant-*`, `3 grants`."""
    everywhere = rights.role_on()
    if everywhere:
        return f"{everywhere.value} on all brokers"
    scopes = [scope for scope in rights.scopes if scope.broker_id in names]
    if len(scopes) == 1:
        scope = scopes[0]
        return f"{scope.role.value} on {scope_words(names[scope.broker_id or 0], scope.vhost_pattern)}"
    return f"{len(scopes)} grants" if scopes else "no grants"


def _queue_counts(rights: Rights, rows: Sequence[Broker]) -> dict[int, int]:
    """Count each broker's queues as far as the person sees them: by its last poll, or one by one under a pattern."""
    counted: dict[int, int] = {}
    limited = []
    for row in rows:
        if not rights.sees_whole(row.pk):
            limited.append(row.pk)
        elif hasattr(row, "poll_state"):
            number = decode(row.poll_state.measures).rows.get(Kind.QUEUE)
            if number is not None:
                counted[row.pk] = number
    if limited:
        tests = {broker_id: rights.vhost_test(broker_id) for broker_id in limited}
        counted |= dict.fromkeys(limited, 0)
        queues = BrokerObject.objects.filter(broker_id__in=limited, kind=Kind.QUEUE, gone_ms=None)
        for broker_id, vhost, number in queues.values_list("broker_id", "vhost").annotate(number=Count("id")):
            if tests[broker_id](vhost):
                counted[broker_id] += number
    return counted


def _everywhere(path: str, brokers: Sequence[BrokerChoice], here: BrokerChoice | None) -> tuple[Link, ...]:
    counts = [choice.queues for choice in brokers if choice.queues is not None]
    queues = formats.count(sum(counts)) if counts else ""
    fleet = Link("Fleet", "fleet", reverse("pages:fleet"), "f", formats.count(len(brokers)), path == "/", phone=True)
    address = reverse("pages:queues")
    charts = Link("Charts", "chart", reverse("pages:charts"), "h", current=path == reverse("pages:charts"))
    clients = reverse("pages:connections")
    connections = Link("Connections", "conn", clients, "n", current=path.startswith(clients))
    # The phone's bar has one entry for queues: those of the broker that the page is of.
    rooms = (Link("Queues", "queue", address, "q", queues, path == address, phone=here is None), connections, charts)
    return (fleet, *(rooms if brokers else (rooms[0], charts)))


def _alerts(rights: Rights, path: str, brokers: Sequence[BrokerChoice]) -> tuple[Link, ...]:
    """Return the room of alerts with the number of those that fire; none for somebody who sees no broker."""
    if not brokers:
        return ()
    address = reverse("pages:alerts")
    firing = firing_count(rights, [choice.id for choice in brokers])
    here = path == address or path.startswith(f"{address}/")
    return (Link("Alerts", "alert", address, "e", _number(firing), here, phone=True, tone="critical"),)


def _access(rights: Rights, path: str, brokers: Sequence[BrokerChoice]) -> tuple[Link, ...]:
    """Return the room of permissions on all brokers; none for somebody who may see none."""
    if not any(may_see(rights, choice.id) for choice in brokers):
        return ()
    address = reverse(_ACCESS_EVERYWHERE)
    return (Link("Access", "access", address, "w", current=path == address),)


def _of_broker(rights: Rights, path: str, here: BrokerChoice) -> tuple[Link, ...]:
    may_manage = any(scope.role >= Role.ADMINISTRATOR and scope.broker_id in {None, here.id} for scope in rights.scopes)
    page = reverse("pages:broker", args=[here.id])
    queues = "" if here.queues is None else formats.count(here.queues)
    listed = reverse("pages:broker_queues", args=[here.id])
    of_queues = {listed, *(reverse(f"pages:{name}", args=[here.id]) for name in ("queue", "messages", "publish"))}
    access = reverse("pages:access", args=[here.id])
    exchanges = reverse("pages:broker_exchanges", args=[here.id])
    topology = reverse("pages:topology", args=[here.id])
    policies, definitions = (reverse(f"pages:{name}", args=[here.id]) for name in ("policies", "definitions"))
    clients = reverse("pages:broker_connections", args=[here.id])
    shovels = reverse("pages:broker_shovels", args=[here.id])
    cluster = reverse("pages:cluster", args=[here.id])
    nodes = Link("Cluster", "fleet", cluster, "z", current=path.startswith(cluster))
    probe = reverse("pages:flow_probe", args=[here.id])
    return (
        Link("Overview", "broker", page, "o", "", path == page),
        Link("Queues", "queue", listed, "l", queues, path in of_queues, phone=True),
        Link("Exchanges", "exchange", exchanges, "x", current=path.startswith(exchanges.removesuffix("s"))),
        Link("Connections", "conn", clients, "k", current=path.startswith(clients.removesuffix("s"))),
        Link("Shovels", "right", shovels, "s", current=path.startswith(shovels)),
        Link("Topology", "topology", topology, "t", "", path.startswith(topology)),
        Link("Policies", "filter", policies, "y", current=path == policies),
        *([Link("Definitions", "copy", definitions, "v", current=path == definitions)] if may_manage else []),
        *([Link("Access", "access", access, "p", "", path.startswith(access))] if may_see(rights, here.id) else []),
        *([nodes] if rights.sees_whole(here.id) else []),
        Link("Flow probe", "pulse", probe, "m", "", path.startswith(probe)),
    )


def _messages(rights: Rights, path: str, brokers: Sequence[BrokerChoice], now_ms: int) -> tuple[Link, ...]:
    """Return the rooms in which people deal with messages; none for somebody who sees no broker."""
    if not brokers:
        return ()
    letters = cached_letter_count(rights, [choice.id for choice in brokers], now_ms)
    number = "" if not letters else f"{letters / 1000:.1f}k" if 10_000 <= letters < 1e6 else formats.count(letters)
    address = reverse("pages:dead_letters")
    here = _same_page(path)[1] == "pages:dead_letters"
    replays = reverse("pages:replays")
    return (
        Link("Dead letters", "dead", address, "d", number, here, phone=True, tone="dead"),
        Link("Inbox", "inbox", reverse("pages:inbox"), "i", _number(inbox_count(rights)), _in_inbox(path)),
        Link(
            "Replays", "replay", replays, "r", under_way(rights), path.startswith(replays) or path.endswith("/replay")
        ),
    )


def _number(count: int) -> str:
    return formats.count(count) if count else ""


def _in_inbox(path: str) -> bool:
    return path == reverse("pages:inbox") or path.endswith("/inbox")


def _settings(rights: Rights, path: str, rows: Sequence[Broker]) -> tuple[Link, ...]:
    rooms = []
    if rights.administers_all or any(rights.may(Role.ADMINISTRATOR, row.pk) for row in rows):
        rooms.append(("Brokers", "gear", "pages:brokers", "b"))
    if rights.administers_all or any(rights.sees_whole(row.pk) for row in rows):
        rooms.append(("Collector", "pulse", "pages:collector", "c"))
    if rights.administers_all:
        rooms.append(("Users", "access", "pages:users", "u"))
    rooms.append(("Audit trail", "audit", "pages:audit", "a"))
    return tuple(
        Link(label, icon, reverse(name), key, current=path.startswith(reverse(name)))
        for label, icon, name, key in rooms
    )
