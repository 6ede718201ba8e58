"""Describes silences, and decides who can see and end them."""

from brokers.core.text.formats import format_display_name
from brokers.core.text.wording import format_truncated_list
from brokers.findings.faults import FINDING_PREFIX
from brokers.findings.silences.models import Origin, Silence, Until
from dashboard.accounts.rights import Permission, Rights, Role


def can_view_silence(rights: Rights, silence: Silence) -> bool:
    # Problems with permissions name the broker's users.
    role = Role.OPERATOR if silence.fault.startswith(FINDING_PREFIX) else Role.VIEWER
    return rights.has_role(role, silence.broker_id, silence.vhost or None)


def can_end_silence(rights: Rights, silence: Silence) -> bool:
    if silence.until == Until.UNDONE:
        return rights.has_permission(Permission.PEEK, silence.broker_id or 0, silence.vhost, silence.name)
    if silence.origin == Origin.RISK:
        return rights.has_role(Role.ADMINISTRATOR, silence.broker_id)
    place = silence.broker_id, silence.vhost or None
    may_operate = all(rights.has_role(Role.OPERATOR, *place, queue) for queue in silence.queues or [""])
    return may_operate and silence.origin != Origin.TEAM


def describe_silence(silence: Silence) -> str:
    """Return text such as `All problems on payments.capture in payments on shop-prod`."""
    selection = silence.selection
    if silence.kind == "vhost" and silence.name:
        name = ""
    elif names := sorted(silence.exact_names):
        name = format_truncated_list([format_display_name(one) for one in names[:3]], len(names))
    elif selection.is_one_pattern:
        name = "".join(map(format_display_name, selection.include))
    else:
        name = selection.describe("queues" if selection.is_queues_only else "objects")
    what = silence.title or (silence.rule.name if silence.rule else "All problems")
    return describe_target(what, name, silence.vhost, silence.broker.name if silence.broker else "")


def describe_target(what: str, name: str, vhost: str, broker: str) -> str:
    """Join names as in `No consumers on orders in shop on prod`. Empty ones are left out."""
    places = (("in" if name else "in vhost", vhost), ("on", broker))
    parts = [f"{word} {format_display_name(value)}" for word, value in places if value]
    return " ".join([what, *([f"on {name}"] if name else []), *parts])
