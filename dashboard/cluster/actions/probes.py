"""Audited actions on flow probes, which send test messages through a broker, either once or on a schedule."""

from dataclasses import asdict

from brokers.cluster.probe import services
from brokers.cluster.probe.due_check import EVERY_MS
from brokers.cluster.probe.flow import PROTOCOLS
from brokers.cluster.probe.models import ProbePlan, ProbeRound
from brokers.cluster.probe.services import ProbeSettings
from brokers.polling.fetching.capability_cache import decode_capabilities
from brokers.polling.models import PollState
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role

QUEUE_TYPES = ("quorum", "classic")


def run_flow_probe(actor: Actor, broker: Broker, options: ProbeSettings) -> list[ProbeRound]:
    """Send a test message through each node and return the results. Requires the operator role."""
    intent = asdict(options)
    with act(actor, "probe.run", needs=Role.OPERATOR, broker=broker, vhost=options.vhost, intent=intent) as done:
        _validate_options(broker, options)
        rounds = services.probe_broker(broker, options, manual=True)
        failed = [attempt for attempt in rounds if attempt.failed and not attempt.not_set_up]
        if failed:
            done.detail = f"The probe failed at the {failed[0].failed} step."
        elif any(attempt.not_set_up for attempt in rounds):
            done.detail = "Probe not set up."
        else:
            done.detail = "The probe passed."
    return rounds


def schedule_flow_probe(actor: Actor, broker: Broker, options: ProbeSettings) -> None:
    """Probe the broker every minute. Requires the administrator role on the broker."""
    intent = {**asdict(options), "every_s": EVERY_MS // 1000}
    with act(
        actor, "probe.plan", needs=Role.ADMINISTRATOR, broker=broker, subject=options.vhost, intent=intent
    ) as done:
        _validate_options(broker, options)
        services.schedule_probe(broker, options)
        done.detail = f"{broker.name} will be probed every minute."


def unschedule_flow_probe(actor: Actor, broker: Broker) -> None:
    """Stop a broker's scheduled probe. Requires the administrator role on the broker."""
    with act(actor, "probe.unplan", needs=Role.ADMINISTRATOR, broker=broker) as done:
        if not services.unschedule_probe(broker):
            raise ActionRefusedError(f"{broker.name} has no scheduled probe.")
        done.detail = f"Stopped the scheduled probe on {broker.name}."


def get_probe_schedule(broker: Broker) -> ProbePlan | None:
    return ProbePlan.objects.filter(broker=broker).first()


def list_probe_protocols(broker: Broker) -> tuple[str, ...]:
    """Return the AMQP versions that a probe can use on this broker, or all of them if its version is unknown."""
    poll = PollState.objects.filter(broker=broker).first()
    capabilities = decode_capabilities(poll.capabilities) if poll else None
    release = parse_major_minor_version(capabilities.version) if capabilities else ()
    return PROTOCOLS[:1] if release and release < (4,) else PROTOCOLS


def _validate_options(broker: Broker, options: ProbeSettings) -> None:
    if options.queue_type not in QUEUE_TYPES:
        raise ActionRefusedError(f"The queue type must be quorum or classic, not “{options.queue_type}”.")
    if options.protocol not in list_probe_protocols(broker):
        raise ActionRefusedError("The probe supports AMQP 0-9-1, or AMQP 1.0 on RabbitMQ 4.0 and later.")
    if not options.vhost.isprintable() or not 0 < len(options.vhost.encode()) <= 255:
        raise ActionRefusedError("A vhost name must be 1 to 255 bytes of printable characters.")
