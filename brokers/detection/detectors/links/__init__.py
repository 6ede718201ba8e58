"""Reports shovels and federation links that are down, blocked or restarting over and over."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache
from typing import Final, NamedTuple

import msgspec
from django.urls import reverse

from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.core.severity import Severity
from brokers.detection.clients.reading import clean_name, load_definitions, quote_names
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.detection.detectors.links.fetch import LinkReader
from brokers.detection.detectors.links.history import Fault, LinkHistory
from brokers.detection.routes import Routes
from brokers.findings.faults import LINK_DOWN, SHOVEL_UNLISTED, ProblemIdentity
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.links import Link, LinkKind, LinkState
from brokers.status.nodes import has_resource_alarm

# A link has no status for a moment while it restarts.
_DELETED_MS: Final = 50_000
# A fault has already lasted for about two minutes when it is found.
_DELAY_MS: Final = 40_000
# A shovel that disappears sooner was probably moving messages once.
_LASTING_MS: Final = 10 * MINUTE_MS
_MAX_QUEUES: Final = 100
_NOUNS: Final = {LinkKind.SHOVEL: "shovel", LinkKind.FEDERATION: "federation link"}
_CHECK_URI: Final = "Check the URIs, credentials and permissions at both ends. RabbitMQ’s log has the full error."
# The end of the title, the end of the first sentence, and the advice.
_TEXTS: Final = {
    Fault.FAILED: ("down", "has failed, and is moving no messages", _CHECK_URI),
    Fault.STARTING: ("down", "is defined, but hasn’t started", _CHECK_URI),
    Fault.FLAPPING: ("keeps restarting", "keeps disconnecting, which delays messages", _CHECK_URI),
    Fault.BLOCKED: ("blocked", "is blocked by its destination", "Clear the destination’s memory or disk alarm."),
    Fault.UNLISTED: (
        "no longer listed",
        "can’t connect or was deleted, which this RabbitMQ version reports in the same way",
        "If it wasn’t deleted, check RabbitMQ’s log. To check that itself, Warren needs the policymaker tag.",
    ),
}


class _Key(NamedTuple):
    kind: LinkKind
    vhost: str
    name: str
    # An upstream has one link for each federated exchange or queue.
    target: str


class _State(msgspec.Struct):
    links: dict[_Key, LinkHistory] = {}
    refused_ms: dict[str, int] = {}


def detect_broken_links(context: Context) -> Result:
    """Return one finding per shovel or upstream."""
    state = context.load_state(_State)
    result = Result(state=state)
    reader = LinkReader(context, state.refused_ms)
    for kind, fetch in ((LinkKind.SHOVEL, reader.fetch_shovels), (LinkKind.FEDERATION, reader.fetch_federation_links)):
        try:
            links = fetch()
        except BrokerError as error:
            result.error = error.detail
            continue
        listed = _record_statuses(context, state, links or ())
        ending = "can no longer be checked" if links is None else "is no longer listed, and may have been deleted"
        for key in _forget_deleted_links(context, state, kind, listed, reader):
            identity = ProblemIdentity(context.broker.pk, kind.value, key.vhost, key.name, LINK_DOWN)
            result.endings[identity] = f"The {_NOUNS[kind]} {ending}."
    result.findings = _build_findings(context, state)
    for finding in result.findings:
        result.endings.pop(finding.get_identity(context.broker.pk), None)
    return result


def _record_statuses(context: Context, state: _State, links: Sequence[Link]) -> set[_Key]:
    """Add each link's status to its history, and return the links that still exist."""
    listed = set()
    # After a link has moved to another node, the old node can keep listing it as failed.
    for link in sorted(links, key=lambda one: (one.state in {LinkState.FAILED, LinkState.STARTING}, one.node, one.id)):
        target = link.target if link.kind is LinkKind.FEDERATION else ""
        key = _Key(link.kind, clean_name(link.vhost), clean_name(link.name), target)
        if key in listed or "autodelete" in link.reason:
            continue
        listed.add(key)
        history = state.links.setdefault(key, LinkHistory(new_ms=context.now_ms if context.state else 0))
        history.add_status(link, context.now_ms)
    return listed


def _forget_deleted_links(
    context: Context, state: _State, kind: LinkKind, listed: set[_Key], reader: LinkReader
) -> list[_Key]:
    """Forget the links that are no longer listed, and return those that had a fault."""
    # A node that is down can't report its links.
    if (context.snapshot.table(Kind.NODE).get_metric_values("running") == 0).any():
        return []
    broken = []
    for key in [key for key in state.links if key.kind is kind and key not in listed]:
        history = state.links[key]
        history.unlisted_ms = history.unlisted_ms or context.now_ms
        absent_ms = context.now_ms - history.unlisted_ms
        if absent_ms < _DELETED_MS:
            continue
        if history.fault not in {Fault.NONE, Fault.UNLISTED}:
            broken.append(key)
        is_lasting_shovel = kind is LinkKind.SHOVEL and history.unlisted_ms - history.new_ms >= _LASTING_MS
        if is_lasting_shovel and absent_ms < DAY_MS and reader.may_omit_failed_shovels():
            history.fault = Fault.UNLISTED
        else:
            del state.links[key]
    return broken


def _build_findings(context: Context, state: _State) -> list[Finding]:
    broken: dict[_Key, list[LinkHistory]] = defaultdict(list)
    reported = {(one.kind, one.vhost, one.name) for one in context.previous}
    for key, history in state.links.items():
        # This broker's own alarm is a problem already, but it doesn't resolve a link's earlier problem.
        is_explained = history.fault is Fault.BLOCKED and has_resource_alarm(context.snapshot)
        if history.fault and (not is_explained or (key.kind.value, key.vhost, key.name) in reported):
            broken[key._replace(target="")].append(history)
    definitions = load_definitions(context.broker) if broken else {}
    get_routes = cache(lambda vhost: Routes(definitions.get(vhost)))
    return [_build_finding(context, key, histories, get_routes) for key, histories in broken.items()]


def _build_finding(
    context: Context, key: _Key, histories: Sequence[LinkHistory], get_routes: Callable[[str], Routes]
) -> Finding:
    first = min(histories, key=lambda history: history.since_ms)
    title, predicate, advice = _TEXTS[first.fault]
    queues = {
        (vhost, queue)
        for history in histories
        for vhost, kind, name in history.endpoints
        for queue in get_routes(vhost).find_downstream_queues((kind, name))
        if queue in get_routes(vhost).state.objects.get("queue", ())
    }
    own = sorted(name for vhost, name in queues if vhost == key.vhost)
    effect = f"This affects {quote_names(own)}." if own else ""
    is_unlisted = first.fault is Fault.UNLISTED
    return Finding(
        code=SHOVEL_UNLISTED if is_unlisted else LINK_DOWN,
        kind=key.kind.value,
        vhost=key.vhost,
        name=key.name,
        severity=Severity.NOTICE if is_unlisted else Severity.WARNING,
        title=f"{_NOUNS[key.kind].capitalize()} {title}",
        detail=" ".join(filter(None, (f"The {_NOUNS[key.kind]} {predicate}.", first.reason, effect))),
        advice=advice,
        links=(("View status", reverse("pages:broker_shovels", args=[context.broker.pk])),),
        since_ms=first.since_ms,
        level=float(len(histories)),
        unit="links down",
        queues=tuple(sorted(queues, key=lambda queue: (queue[0] != key.vhost, queue))[:_MAX_QUEUES]),
        delay_ms=_DELAY_MS,
    )


DETECTOR = Detector(
    name="links", label="Shovel and federation check", detect=detect_broken_links, schedule=Schedule.URGENT
)
