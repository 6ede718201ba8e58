"""What is remembered of what a broker can be asked, and when that is to be found out anew. Pure.

A broker's overview is what tells it, and takes a large broker longer than a reading of depth; what it says changes with
a node's restart, a plugin that is switched on or off, an upgrade. So it is looked at again where the list of nodes,
which comes with every tick, shows such a thing, where a poll brought nothing, and else only now and then. Where a
node's Prometheus is, and what was refused, is cheap to ask and is asked again sooner.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType

import msgspec

from brokers.collect.answers.costs import CallMeasure
from brokers.collect.answers.types import NodeReport
from brokers.collect.pacing.plan import Abilities
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.prometheus import load_balancer_error

# The overview is looked at again so long after the last time, and where nothing shows that a node restarted, or the
# whole cluster is not upgraded yet.
LOOK_MS, LOOK_BLIND_MS = 1_800_000, 300_000
# And where something shows that it is another one now: at most this often, since that may be so for good.
LOOK_DOUBTED_MS = 60_000
# Nodes whose Prometheus is out of reach are looked for this often, calls that were refused are tried again this often.
LOCATE_MS = 60_000
REFUSED_MS = 300_000
# What /api/nodes says of a node's uptime is some seconds old.
_UPTIME_AGE_MS = 10_000
# Only after so many ticks in a row that brought nothing figures are asked of the management API, which is dearer.
PATIENCE = 3
# Answers that will be the same in the next tick: the user may not ask it, or the server does not offer it.
_FOR_GOOD = frozenset(
    {ErrorKind.FORBIDDEN, ErrorKind.NOT_FOUND, ErrorKind.PLUGIN_OFF, ErrorKind.REFUSED_REQUEST, ErrorKind.NOT_RABBITMQ}
)


class CachedCapabilities(msgspec.Struct, frozen=True):
    """What is remembered of a broker's abilities. `whole` is False where a node could not be reached."""

    version: str
    prometheus: dict[str, str]
    prometheus_missing: str = ""
    counters_exposed: bool = False
    escapes_labels: bool = False
    counts: bool = True
    statistics: bool = True
    whole: bool = True
    # Why what has no count is not known to have none.
    counts_missing: str = ""
    remarks: tuple[str, ...] = ()
    # Calls that were refused since, with the sentence, by path, and when the first of them was.
    refused: dict[str, str] = {}
    refused_ms: int = 0
    # So many times in a row no node's Prometheus told who it is, and was there.
    misses: int = 0
    # The addresses at which each node's Prometheus may be, and when it was last asked there.
    addresses: dict[str, tuple[str, ...]] = {}
    located_ms: int = 0
    # The nodes as they were when it was looked: what each runs, empty where it did not.
    nodes: dict[str, str] = {}
    # Something shows that it is another one now.
    doubted: bool = False
    # It is of 4.0 or later, and not the whole cluster is.
    upgrading: bool = False
    # The management address that a person entered, the node that answers there, and the cluster's name.
    entered: str = ""
    home: str = ""
    cluster: str = ""
    # The addresses at which each node's management API may be: who is asked where the entered one does not answer.
    managements: dict[str, tuple[str, ...]] = {}
    # The cluster's nodes, as far as it tells them.
    members: tuple[str, ...] = ()
    # Prometheus addresses that are not used, though they answer, with the reason: they lead to one node now and to
    # another then, or to another broker.
    unfit: dict[str, str] = {}
    # Nodes that run and whose Prometheus is not there for us, with the reason: the management API tells their queues.
    unexposed: dict[str, str] = {}
    # How many polls in a row a node ran and its Prometheus did not answer.
    silent: dict[str, int] = {}


def decode(stored: bytes | memoryview) -> CachedCapabilities | None:
    """Return what was remembered; None where that is nothing, or of another version of ours."""
    try:
        cached = msgspec.json.decode(bytes(stored), type=CachedCapabilities) if stored else None
    except msgspec.MsgspecError:
        return None
    # Before addresses were remembered nobody could have been asked at them.
    return cached if cached is not None and cached.located_ms and cached.entered else None


def encode(cached: CachedCapabilities) -> bytes:
    """Return it as it is stored."""
    return msgspec.json.encode(cached)


def look_due(cached: CachedCapabilities, looked_ms: int, now_ms: int) -> bool:
    """Tell whether the overview is to be looked at again."""
    every_ms = LOOK_MS
    if cached.doubted:
        every_ms = LOOK_DOUBTED_MS
    elif cached.upgrading or not cached.nodes:
        every_ms = LOOK_BLIND_MS
    # Where our clock was set back, nobody knows how old it is.
    return not 0 <= now_ms - looked_ms < every_ms


def locate_due(cached: CachedCapabilities, failures: int, now_ms: int) -> bool:
    """Tell whether the nodes' Prometheus are to be looked for again; `failures` polls in a row brought nothing."""
    return bool(failures) or (not cached.whole and not 0 <= now_ms - cached.located_ms < LOCATE_MS)


def tried_again(cached: CachedCapabilities, now_ms: int) -> CachedCapabilities:
    """Return it without what was refused, where that is to be tried again."""
    if not cached.refused or 0 <= now_ms - cached.refused_ms < REFUSED_MS:
        return cached
    return msgspec.structs.replace(cached, refused={}, refused_ms=0)


def after_answers(
    cached: CachedCapabilities,
    looked_ms: int,
    at_ms: int,
    nodes: Iterable[NodeReport] | None,
    silent: Mapping[str, str],
    untold: Mapping[str, BrokerError],
    unfit: Mapping[str, str] = MappingProxyType({}),
) -> CachedCapabilities:
    """Return it after a tick's answers: with what was refused, and with a doubt where they contradict it.

    `looked_ms` is when the overview was asked for last, `at_ms` when the tick began. `silent` has the nodes that run
    and whose Prometheus did not answer, `unfit` Prometheus addresses that led elsewhere, both with the reason.
    """
    refused = {path: error.sentence for path, error in untold.items() if error.kind in _FOR_GOOD}
    if not refused.keys() <= cached.refused.keys():
        cached = msgspec.structs.replace(
            cached, refused=refused | cached.refused, refused_ms=cached.refused_ms or at_ms
        )
    if silent and cached.whole:
        cached = msgspec.structs.replace(cached, whole=False)
    by_name = {node.name: node for node in nodes or ()}
    cached = _after_silence(cached, by_name, silent)
    if unfit:
        cached = _without(cached, unfit)
    if nodes is None:
        return cached
    if not cached.nodes:
        runs = {name: node.runs if node.running is not False else "" for name, node in by_name.items()}
        return msgspec.structs.replace(cached, nodes=runs)
    changed = by_name.keys() != cached.nodes.keys() or any(
        node.runs != cached.nodes[name] or at_ms - node.uptime_s * 1000 > looked_ms + _UPTIME_AGE_MS
        for name, node in by_name.items()
        if node.running is not False
    )
    return msgspec.structs.replace(cached, doubted=True) if changed and not cached.doubted else cached


def astray(cached: CachedCapabilities, calls: Iterable[CallMeasure]) -> dict[str, str]:
    """Return the Prometheus addresses that led to another node or broker than was meant, with the reason."""
    reasons: dict[str, str] = {}
    for call in calls:
        address = cached.prometheus.get(call.node, "")
        if address and call.kind == ErrorKind.WRONG_NODE:
            reasons[address] = with_remedy(load_balancer_error(address))
        elif address and call.kind == ErrorKind.WRONG_CLUSTER:
            reasons[address] = call.error
    return reasons


def _without(cached: CachedCapabilities, unfit: Mapping[str, str]) -> CachedCapabilities:
    """Return it without Prometheus addresses that can't be used, by which reason."""
    kept = {node: address for node, address in cached.prometheus.items() if address not in unfit}
    dropped = {node: unfit[address] for node, address in cached.prometheus.items() if address in unfit}
    return msgspec.structs.replace(
        cached,
        unfit={**cached.unfit, **unfit},
        prometheus=kept,
        prometheus_missing="" if kept else next(iter(unfit.values())),
        unexposed=cached.unexposed | dropped if kept else cached.unexposed,
    )


def _after_silence(
    cached: CachedCapabilities, nodes: Mapping[str, NodeReport], silent: Mapping[str, str]
) -> CachedCapabilities:
    """Count how often nodes did not answer; those whose Prometheus is not there are told by the management API.

    A node is given some time, since it may be busy; one that runs without the plugin is not.
    """
    times = {node: cached.silent.get(node, 0) + 1 for node in silent}
    gone = {
        node: plugin_off(node) if node in nodes and nodes[node].unexposed else why
        for node, why in silent.items()
        if times[node] >= PATIENCE or (node in nodes and nodes[node].unexposed)
    }
    if times == cached.silent and not gone:
        return cached
    kept = {node: address for node, address in cached.prometheus.items() if node not in gone}
    if not kept:  # a broker whose Prometheus is away altogether is looked for as a whole
        return msgspec.structs.replace(cached, silent=times)
    return msgspec.structs.replace(
        cached,
        silent={node: count for node, count in times.items() if node not in gone},
        prometheus=kept,
        unexposed=cached.unexposed | gone,
    )


def with_remedy(error: BrokerError) -> str:
    """Return an error with its remedy."""
    return f"{error.sentence} {error.remedy}"


def plugin_off(node: str) -> str:
    """Say that a node does not run the Prometheus plugin, and how it would."""
    return (
        f"The Prometheus plugin is disabled on {node}. To enable it, run: rabbitmq-plugins enable rabbitmq_prometheus"
    )


def doubted(cached: CachedCapabilities, calls: Iterable[CallMeasure] = ()) -> CachedCapabilities:
    """Return it with a doubt: a poll brought nothing, and what the broker can be asked may have changed with that."""
    calls = tuple(calls)
    broken = _broken(cached, calls)
    if broken:
        # Until the overview is looked at again, the management API is asked instead.
        return _without(cached, broken)
    unfit = astray(cached, calls)
    return msgspec.structs.replace(_without(cached, unfit) if unfit else cached, doubted=True)


def _broken(cached: CachedCapabilities, calls: Iterable[CallMeasure]) -> dict[str, str]:
    """Return the Prometheus addresses that fail though their broker's management API answers, with the reason."""
    if not any(call.what.startswith("/api/nodes") and not call.error for call in calls):
        return {}
    failed = {call.node: call.error for call in calls if call.kind == ErrorKind.SERVER_ERROR}
    # A node may be known by several names.
    return {
        address: failed[node]
        for node, current in cached.prometheus.items()
        for address in (current, *cached.addresses.get(node, ()))
        if failed.get(node)
    }


def without_prometheus(cached: CachedCapabilities) -> str:
    """Say why nodes can't be read by Prometheus, and what to do; blank where they can, or have no such endpoint."""
    if cached.prometheus:
        return " ".join(f"{why.rstrip('.')}." for why in cached.unexposed.values())
    broken = bool(cached.unfit or cached.unexposed or cached.addresses) or not cached.statistics
    return cached.prometheus_missing if broken else ""


def abilities_of(cached: CachedCapabilities) -> Abilities:
    """Return it as the plan needs it."""
    return Abilities(
        version=cached.version,
        prometheus=cached.prometheus,
        prometheus_missing=cached.prometheus_missing,
        counters_exposed=cached.counters_exposed,
        counts=cached.counts,
        statistics=cached.statistics,
        counts_missing=cached.counts_missing,
        remarks=cached.remarks,
        refused=cached.refused,
        unexposed=cached.unexposed,
        home=Identity(cached.home, cached.cluster),
    )
