"""The silences that a user can see."""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from itertools import islice

from django.db.models import prefetch_related_objects

from brokers.alerts.models import Silence
from brokers.alerts.silences import list_unended_silences, select_unended_silences
from brokers.core.text.formats import format_display_name
from brokers.core.text.wording import format_truncated_list
from brokers.core.units.patterns import unescape_glob
from brokers.findings.faults import FINDING_PREFIX
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.visible_alerts import can_view_alerts_in_vhost

_ENDED_SHOWN, _ENDED_READ = 20, 500


def list_visible_silences(rights: Rights, broker_ids: Mapping[str, int], vhost: str, now_ms: int) -> list[Silence]:
    """Return the active and scheduled silences for the given brokers and vhost, followed by recently ended ones."""
    shown = [one for one in list_unended_silences(now_ms) if _should_list_silence(rights, one, broker_ids, vhost)]
    ended = Silence.objects.filter(ends_ms__lte=now_ms).exclude(pk__in=[one.pk for one in shown if one.weekly])
    recent = ended.order_by("-ends_ms")[:_ENDED_READ]
    shown += islice((one for one in recent if _should_list_silence(rights, one, broker_ids, vhost)), _ENDED_SHOWN)
    prefetch_related_objects(shown, "rule")
    return shown


def count_silences(rights: Rights, broker_ids: Mapping[str, int], vhost: str, now_ms: int) -> int:
    """Count the active and scheduled silences for the given brokers and vhost.

    `broker_ids` maps broker names to IDs.
    """
    return sum(_should_list_silence(rights, one, broker_ids, vhost) for one in select_unended_silences(now_ms))


def can_view_silence(rights: Rights, silence: Silence) -> bool:
    name = unescape_glob(silence.broker)
    broker_id = Broker.objects.filter(name=name).values_list("pk", flat=True).first() if name else None
    return _can_view_silence_on_broker(rights, silence, broker_id)


def _should_list_silence(rights: Rights, silence: Silence, broker_ids: Mapping[str, int], vhost: str) -> bool:
    return (
        (not silence.broker or any(fnmatchcase(name, silence.broker) for name in broker_ids))
        and (not vhost or not silence.vhost or fnmatchcase(vhost, silence.vhost))
        and _can_view_silence_on_broker(rights, silence, broker_ids.get(unescape_glob(silence.broker)))
    )


def _can_view_silence_on_broker(rights: Rights, silence: Silence, broker_id: int | None) -> bool:
    vhost = unescape_glob(silence.vhost)
    if silence.fault.startswith(FINDING_PREFIX):
        return rights.has_role(Role.OPERATOR, broker_id, vhost or None)
    return rights.has_role(Role.VIEWER) or (
        broker_id is not None and can_view_alerts_in_vhost(rights, broker_id, vhost)
    )


def describe_silence(silence: Silence) -> str:
    """Describe which alerts a silence covers.

    For example, `All problems on payments.capture in payments on shop-prod` names a queue, its vhost and its broker.
    """
    selection = silence.selection
    broker, vhost, name = (
        format_display_name(unescape_glob(pattern) or pattern) if pattern else ""
        for pattern in (silence.broker, silence.vhost, "".join(selection.include))
    )
    if not selection.is_one_pattern:
        name = selection.describe("queues" if selection.is_queues_only else "objects")
    if silence.names:
        name = format_truncated_list([format_display_name(one) for one in silence.names[:3]], len(silence.names))
    what = silence.title or (silence.rule.name if silence.rule else "All problems")
    return describe_target(what, name, vhost, broker)


def describe_target(what: str, name: str, vhost: str, broker: str) -> str:
    """Join display names as in `No consumers on orders in shop on prod`. Empty ones are left out."""
    parts = (("on", name), ("in" if name else "in vhost", vhost), ("on", broker))
    return " ".join([what, *(f"{word} {value}" for word, value in parts if value)])
