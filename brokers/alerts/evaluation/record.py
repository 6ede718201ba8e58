"""Saves evaluation results as alerts and their state changes."""

import math
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import replace

import msgspec
import numpy as np
from django.db.models import Max

from brokers.alerts.evaluation import memory
from brokers.alerts.evaluation.state_machine import ActiveAlerts, AlertTransitions, Missing, Stage
from brokers.alerts.models import OPEN, Alert, AlertPhase, Change, Rule, Watch
from brokers.alerts.rules.compiled_rule import CompiledRule
from brokers.alerts.rules.selection import RULE_SLOT, RuleScope
from brokers.core.units.patterns import unescape_glob
from brokers.findings.endings import End, find_endings
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.slots import BATCH, ObjectIndex

_STATES = {
    Stage.INACTIVE: AlertPhase.ENDED,
    Stage.PENDING: AlertPhase.PENDING,
    Stage.FIRING: AlertPhase.FIRING,
    Stage.RECOVERING: AlertPhase.RECOVERING,
}
_STAGES = {state: stage for stage, state in _STATES.items()}
GONE, BY_RULE, CHANGED, NO_DATA = "gone", "rule", "changed", "no_data"
_WRITTEN = ["state", "value", "peak", "fired_ms", "ended_ms", "ended_by", "ending", "missing"]
_MISSING_NAMES = {Missing.NO: "", Missing.NO_DATA: NO_DATA, Missing.GONE: GONE}
_MISSING_CODES = {name: code for code, name in _MISSING_NAMES.items()}


def load_evaluation_state(watch: Watch) -> dict[tuple[int, int], ActiveAlerts]:
    """Return a broker's evaluation state, rebuilding it from open alerts if it is corrupt."""
    try:
        return memory.decode_evaluation_state(bytes(watch.memory))
    except msgspec.MsgspecError, ValueError:
        return _rebuild_state_from_alerts(watch)


def _rebuild_state_from_alerts(watch: Watch) -> dict[tuple[int, int], ActiveAlerts]:
    by_rule: dict[tuple[int, int], list[Alert]] = {}
    rows = Alert.objects.filter(broker_id=watch.broker_id, state__in=OPEN).select_related("rule").order_by("slot")
    for alert in rows:
        by_rule.setdefault((alert.rule_id, alert.rule.revision), []).append(alert)
    return {
        key: ActiveAlerts(
            watch.at_ms,
            np.array([alert.slot for alert in alerts], np.uint32),
            np.array([_STAGES[AlertPhase(alert.state)] for alert in alerts], np.int8),
            np.zeros(len(alerts), np.int64),
            np.full(len(alerts), watch.at_ms, np.int64),
            np.array([np.nan if alert.peak is None else alert.peak for alert in alerts], np.float64),
            np.full(len(alerts), np.nan),
            np.array([_MISSING_CODES[alert.missing] for alert in alerts], np.int8),
        )
        for key, alerts in by_rule.items()
    }


def carry_over_state(broker_id: int, rule_id: int, active: ActiveAlerts) -> ActiveAlerts:
    """Return the state of a rule's earlier revision, without the alerts and the peaks that the edit discarded."""
    peaks = dict(Alert.objects.filter(broker=broker_id, rule=rule_id, state__in=OPEN).values_list("slot", "peak"))
    has_peak = np.isin(active.slots, [slot for slot, peak in peaks.items() if peak is not None])
    active = replace(active, peak=np.where(has_peak, active.peak, np.nan))
    is_open = np.isin(active.slots, list(peaks))
    return replace(active, **{name: getattr(active, name)[is_open] for name in memory.COLUMNS})


def save_alert_changes(
    broker: Broker,
    directory: ObjectIndex,
    by_rule: Sequence[tuple[CompiledRule, AlertTransitions]],
    endings: Mapping[int, str],
    edited: Container[int],
) -> int:
    """Save state changes in time order and return their number. Must be called in a transaction.

    `edited` has the IDs of the rules that were evaluated for the first time after an edit.
    """
    if not by_rule:
        return 0
    # The results of a rule that was edited meanwhile are discarded.
    stands = Rule.objects.filter(id__in={rule.id for rule, _ in by_rule}, enabled=True)
    severities = {
        (rule_id, revision): severity
        for rule_id, revision, severity in stands.values_list("id", "revision", "severity")
    }
    alerts = {
        (alert.rule_id, alert.slot): alert
        for alert in Alert.objects.filter(broker=broker, state__in=OPEN, rule_id__in=[key[0] for key in severities])
    }
    ends = any((moment.after == Stage.INACTIVE).any() for _, moment in by_rule)
    over_ms = _load_recovery_times(broker) if ends else {}
    changes: list[Change] = []
    written: list[Alert] = []
    for rule, moment in sorted(by_rule, key=lambda pair: pair[1].at_ms):
        if rule.key not in severities:
            continue
        for slot, before, after, value, peak, gone, missing in iter_state_changes(moment):
            alert = alerts.get((rule.id, slot))
            if alert is None:
                alert = alerts[rule.id, slot] = _build_alert(broker, directory, rule, slot, moment.at_ms)
                alert.severity = severities[rule.key]
                written.append(alert)
            elif alert.pk is not None:
                written.append(alert)
            alert.missing = _MISSING_NAMES[Missing(missing)]
            if after == before:
                continue
            if after == Stage.RECOVERING:
                over_ms[rule.id, slot] = moment.at_ms
            ended_by = _get_reason_alert_ended(directory, rule, alert, value, is_gone=gone)
            # It is the condition that has changed, and not the value.
            is_redefined = rule.id in edited and before == Stage.FIRING
            alert.ended_by = CHANGED if is_redefined else alert.ended_by
            since_ms = over_ms.get((rule.id, slot)) if before == Stage.RECOVERING else None
            _update_alert_state(alert, after, moment.at_ms, value, peak, ended_by=ended_by, over_ms=since_ms)
            before_state = "" if before == Stage.INACTIVE else _STATES[Stage(before)]
            changes.append(
                Change(
                    alert=alert,
                    at_ms=moment.at_ms,
                    before=before_state,
                    after=alert.state,
                    value=to_storable_float(value),
                )
            )
            if after == Stage.INACTIVE:
                alert.ending = endings.get(alert.pk, "")
                del alerts[rule.id, slot]
    _save_alerts(written)
    Change.objects.bulk_create(changes, batch_size=BATCH)
    return len(changes)


def find_alert_endings(broker: Broker, by_rule: Sequence[tuple[CompiledRule, AlertTransitions]]) -> dict[int, str]:
    """Return what ended each stored alert that didn't recover, by alert ID. Don't call this in a transaction."""
    ended_ms: dict[tuple[int, int], int] = {}
    for rule, moment in by_rule:
        has_ended = (moment.after == Stage.INACTIVE) & (moment.before != Stage.PENDING)
        has_ended &= (moment.missing != Missing.GONE) & (moment.slots != RULE_SLOT)
        for slot in moment.slots[has_ended].tolist():
            ended_ms.setdefault((rule.id, slot), moment.at_ms)
    if not ended_ms:
        return {}
    cleared_ms = ended_ms | _load_recovery_times(broker)
    alerts = Alert.objects.filter(broker=broker, state__in=OPEN)
    ends = {
        pk: End(kind, vhost, name, cleared_ms[rule_id, slot])
        for pk, rule_id, slot, kind, vhost, name in alerts.values_list("pk", "rule", "slot", "kind", "vhost", "object")
        if (rule_id, slot) in ended_ms
    }
    endings = find_endings(broker.pk, set(ends.values()))
    return {pk: endings[end] for pk, end in ends.items() if end in endings}


def _save_alerts(written: Iterable[Alert]) -> None:
    alerts = {id(alert): alert for alert in written}.values()
    stored = [alert for alert in alerts if alert.pk is not None]
    # Update existing alerts first, because an object's new alert can't open until its previous one has ended.
    if stored:
        # An upsert by id: one statement for many rows, where bulk_update would build a CASE for each.
        Alert.objects.bulk_create(
            stored, update_conflicts=True, unique_fields=["id"], update_fields=_WRITTEN, batch_size=BATCH
        )
    Alert.objects.bulk_create([alert for alert in alerts if alert.pk is None], batch_size=BATCH)


def save_rule_errors(rules: Iterable[CompiledRule], errors: dict[int, str]) -> None:
    """Save each rule's evaluation error, and clear the errors of rules that succeeded."""
    ids = [rule.id for rule in rules]
    Rule.objects.filter(id__in=[rule_id for rule_id in ids if rule_id not in errors]).exclude(error="").update(error="")
    for rule_id, detail in errors.items():
        Rule.objects.filter(id=rule_id).exclude(error=detail).update(error=detail)


def _build_alert(broker: Broker, directory: ObjectIndex, rule: CompiledRule, slot: int, at_ms: int) -> Alert:
    kind, vhost, name = find_alert_object(broker, directory, rule.scope, slot)
    began_ms = at_ms - rule.condition.peak_window_ms
    return Alert(rule_id=rule.id, broker=broker, kind=str(kind), slot=slot, vhost=vhost, object=name, began_ms=began_ms)


def find_alert_object(broker: Broker, directory: ObjectIndex, scope: RuleScope, slot: int) -> tuple[Kind, str, str]:
    """Return the kind, vhost and name of what an alert is about. For a whole selection, that is its vhost or broker."""
    if slot == RULE_SLOT and (vhost := unescape_glob(scope.vhost)):
        return Kind.VHOST, "", vhost
    if slot == RULE_SLOT or scope.kind is Kind.BROKER:
        return Kind.BROKER, "", broker.name
    if subject := directory.get_object(scope.kind, slot):
        return scope.kind, subject.vhost, subject.name
    # An object leaves the index soon after its deletion.
    names = BrokerObject.objects.filter(broker=broker, kind=scope.kind, slot=slot).values_list("vhost", "name")
    return scope.kind, *(names.first() or ("", broker.name))


def _get_reason_alert_ended(
    directory: ObjectIndex, rule: CompiledRule, alert: Alert, value: float, *, is_gone: bool
) -> str:
    """Return the `ended_by` for an alert that ends now, which is empty if the alert has recovered."""
    # An alert about a deletion recovers when another object takes over.
    if alert.missing == GONE:
        return ""
    if not is_gone:
        return NO_DATA if math.isnan(value) else ""
    subject = directory.by_slot.get(rule.scope.kind, {}).get(alert.slot)
    return GONE if subject is None or subject.gone_ms is not None else BY_RULE


def _load_recovery_times(broker: Broker) -> dict[tuple[int, int], int]:
    """Return when each recovering alert returned to normal, keyed by (rule ID, object ID)."""
    rows = Change.objects.filter(alert__broker=broker, alert__state=AlertPhase.RECOVERING, after=AlertPhase.RECOVERING)
    latest = rows.order_by().values_list("alert__rule_id", "alert__slot").annotate(Max("at_ms"))
    return {(rule_id, slot): at_ms for rule_id, slot, at_ms in latest}


def _update_alert_state(
    alert: Alert, after: int, at_ms: int, value: float, peak: float, *, ended_by: str, over_ms: int | None
) -> None:
    alert.state = _STATES[Stage(after)]
    alert.value = to_storable_float(value) if to_storable_float(value) is not None else alert.value
    alert.peak = to_storable_float(peak)
    if after == Stage.FIRING:
        alert.fired_ms = alert.fired_ms or at_ms
        alert.ended_by = ""
    if after == Stage.INACTIVE:
        alert.ended_ms = at_ms if ended_by or over_ms is None else over_ms
        alert.ended_by = ended_by or alert.ended_by


def iter_state_changes(changes: AlertTransitions) -> Iterable[tuple[int, int, int, float, float, bool, int]]:
    columns = (
        changes.slots,
        changes.before,
        changes.after,
        changes.values,
        changes.peak,
        changes.gone,
        changes.missing,
    )
    return zip(*(column.tolist() for column in columns), strict=True)


def to_storable_float(value: float) -> float | None:
    """Convert NaN to None and clamp infinity, because SQLite has no NaN and JSON has no infinity."""
    if math.isnan(value):
        return None
    return min(max(value, -_LARGEST), _LARGEST)


_LARGEST = 1e300
