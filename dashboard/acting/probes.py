"""Probing a broker: one audited act, now or every minute from now on."""

from __future__ import annotations

from dataclasses import asdict

from brokers.collect.asking.capability_cache import decode
from brokers.collect.models import PollState
from brokers.probe import services
from brokers.probe.due_check import EVERY_MS
from brokers.probe.flow import PROTOCOLS
from brokers.probe.models import ProbePlan, ProbeRound
from brokers.probe.services import Probe
from brokers.rabbitmq.capabilities import release_of
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.rights import Role

QUEUE_TYPES = ("quorum", "classic")


def probe(actor: Actor, broker: Broker, options: Probe) -> list[ProbeRound]:
    """Send a message through each node, and return how that went. Takes the role operator on the vhost."""
    intent = asdict(options)
    with act(actor, "probe.run", needs=Role.OPERATOR, broker=broker, vhost=options.vhost, intent=intent) as done:
        _check(broker, options)
        rounds = services.probe(broker, options)
        failed = [attempt for attempt in rounds if attempt.failed and not attempt.not_set_up]
        if failed:
            done.sentence = f"The probe failed at the {failed[0].failed} step."
        elif any(attempt.not_set_up for attempt in rounds):
            done.sentence = "Probe not set up."
        else:
            done.sentence = "The probe passed."
    return rounds


def plan(actor: Actor, broker: Broker, options: Probe) -> None:
    """Probe a broker every minute. Takes the role administrator on the broker."""
    intent = {**asdict(options), "every_s": EVERY_MS // 1000}
    with act(
        actor, "probe.plan", needs=Role.ADMINISTRATOR, broker=broker, subject=options.vhost, intent=intent
    ) as done:
        _check(broker, options)
        services.plan(broker, options)
        done.sentence = f"{broker.name} will be probed every minute."


def unplan(actor: Actor, broker: Broker) -> None:
    """Probe a broker no more by itself. Takes the role administrator on the broker."""
    with act(actor, "probe.unplan", needs=Role.ADMINISTRATOR, broker=broker) as done:
        if not services.unplan(broker):
            raise ActRefusedError(f"{broker.name} has no scheduled probe.")
        done.sentence = f"Stopped the scheduled probe on {broker.name}."


def planned(broker: Broker) -> ProbePlan | None:
    """Return what is probed every minute, if anything is."""
    return ProbePlan.objects.filter(broker=broker).first()


def protocols(broker: Broker) -> tuple[str, ...]:
    """Return the versions of AMQP that a broker can be probed with; all while its own version is unknown."""
    poll = PollState.objects.filter(broker=broker).first()
    capabilities = decode(poll.capabilities) if poll else None
    release = release_of(capabilities.version) if capabilities else ()
    return PROTOCOLS[:1] if release and release < (4,) else PROTOCOLS


def _check(broker: Broker, options: Probe) -> None:
    if options.queue_type not in QUEUE_TYPES:
        raise ActRefusedError(f"The queue type must be quorum or classic, not “{options.queue_type}”.")
    if options.protocol not in protocols(broker):
        raise ActRefusedError("The probe supports AMQP 0-9-1, or AMQP 1.0 on RabbitMQ 4.0 and later.")
    if not options.vhost.isprintable() or not 0 < len(options.vhost.encode()) <= 255:
        raise ActRefusedError("A vhost name must be 1 to 255 bytes of printable characters.")
