"""Request and response schemas for brokers. Responses never include secrets."""

import datetime as dt
import math
from collections.abc import Callable, Sequence
from dataclasses import MISSING
from typing import Annotated, Any, get_type_hints

import numpy as np
from ninja import Schema
from pydantic import Field, create_model
from pydantic.fields import FieldInfo

from brokers.metrics.current_values import PACE, get_metric_value
from brokers.metrics.registry import get_metric_definition, list_metric_names
from brokers.metrics.series.metrics import METRICS, Kind, MetricType
from brokers.polling.state import Condition
from brokers.registry.credentials import SECRETS
from brokers.registry.models import Broker
from brokers.registry.settings import COLUMNS, BrokerInput
from brokers.status.nodes import NodeHealth
from brokers.status.summary import VhostHealth
from dashboard.cluster.actions.brokers import load_settings
from dashboard.cluster.actions.connection_test import StepReport
from dashboard.common.api.metric_names import list_default_metrics
from dashboard.common.metrics.cell_builders import explain_missing_data
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.api.quantities import accept_text
from dashboard.core.api.schemas import (
    Figures,
    FigureValues,
    Moment,
    StrictSchema,
    Text,
    Unknown,
    explain_missing_metric_values,
    format_timestamp,
    serialize_metrics,
)
from dashboard.overview.queries.totals import compute_backlog_growth

_UNITS = {"cadence_s": "seconds", "budget_percent": "%", "budget_kb_s": "kB/s"}
_HINTS = get_type_hints(BrokerInput, include_extras=True)
# The API types for the settings' Python types.
_JSON: dict[object, object] = {str: Text, tuple[str, ...]: list[Text]}
_LIMITED = "This is a broker-wide value, and your access is limited to some vhosts."


def add_settings_to_request_schema[S: Schema](*needed: str) -> Callable[[type[S]], type[S]]:
    """Return a class decorator that adds a field for each broker setting. `needed` names the required ones."""
    fields = {}
    for name, field in BrokerInput.__dataclass_fields__.items():
        usual = ... if name in needed else "" if field.default is MISSING else field.default
        kind, info = _get_setting_field(name)
        more = Field()
        if name in SECRETS:
            written = f"{info.description or ''} Write-only.".strip()
            more = Field(description=written, json_schema_extra={"writeOnly": True})
        parser = accept_text(_UNITS[name], whole=kind is int) if name in _UNITS else None
        fields[name] = (Annotated[kind, info, more, parser], usual)
    return lambda shape: _extend_schema(shape, fields)


def add_settings_to_response_schema[S: Schema](shape: type[S]) -> type[S]:
    """Add the broker settings to a response schema, with a `has_*` flag in place of each secret."""
    fields: dict[str, Any] = {}
    for name in COLUMNS:
        kind, info = _get_setting_field(name)
        fields[name] = (kind, Field(description=info.description))
    del fields["name"]
    return _extend_schema(shape, fields | {_get_has_secret_field_name(secret): (bool, ...) for secret in SECRETS})


def _get_setting_field(name: str) -> tuple[Any, FieldInfo]:
    """Return a broker setting's API type and field metadata."""
    hint = _HINTS[name]
    return _JSON.get(hint.__origin__, hint.__origin__), hint.__metadata__[0]


def _extend_schema[S: Schema](shape: type[S], fields: dict[str, Any]) -> type[S]:
    return create_model(shape.__name__, __base__=shape, __doc__=shape.__doc__, **fields)


def _get_has_secret_field_name(secret: str) -> str:
    return f"has_{secret.removesuffix('_pem')}"


# API clients identify steps by these names, which differ from the labels on pages.
_API_STEP_NAMES = {
    "DNS": "Name",
    "Permissions": "Rights",
    "Management user": "Acting user",
    "Features": "Acting rights",
}


class Collecting(Schema):
    """The broker's polling status."""

    condition: Condition
    since: Moment | None = Field(
        description="When the broker stopped being live. Null if it is live or has never been polled."
    )
    reason: str = Field(description="Why polling is unhealthy. Empty if polling is healthy.")
    remedy: str = Field(description="The suggested fix.")


class BrokerItem(Schema):
    """A broker in a list."""

    id: int
    name: str
    state: Collecting
    whole: bool = Field(
        description="True if you can see the whole broker. Otherwise, metrics are sums over your vhosts."
    )
    version: str = Field(description="The RabbitMQ version. Empty if not known yet.")
    polled_at: Moment | None = Field(description="When the metrics were collected.")
    cadence_s: float = Field(description="The current poll interval in seconds. It increases when the broker is slow.")
    figures: Figures
    unknown: Unknown


class Node(Schema):
    """A cluster node with its metrics.

    Among the metrics, sizes are in bytes, `uptime` is in seconds, and flags (`running` and the alarms) are 0 or 1.
    """

    name: str
    version: str
    erlang_version: str
    partitions: list[str]
    figures: Figures
    unknown: Unknown


class Vhost(Schema):
    """A vhost with its metrics. Message rates are in messages per second."""

    name: str
    readable: bool | None = Field(description="Whether the monitoring user can read the vhost. Null if unknown.")
    figures: Figures
    unknown: Unknown


@add_settings_to_response_schema
class Settings(Schema):
    """A broker's connection settings. For each secret, the response shows only whether it is set."""

    paused: bool
    created_at: Moment
    problem: str = Field(description="Why the stored secrets can't be decrypted. Empty if there is no problem.")


class BrokerFull(BrokerItem):
    """A broker with its nodes, vhosts and settings."""

    erlang_version: str
    nodes: list[Node] = Field(description="Empty unless you can see the whole broker.")
    vhosts: list[Vhost]
    settings: Settings | None = Field(description="Null unless you are an administrator of the broker.")


@add_settings_to_request_schema()
class BrokerChange(StrictSchema):
    """The broker settings to update. Omitted fields keep their values."""


@add_settings_to_request_schema("management_url")
class BrokerNew(BrokerChange):
    """A broker to add. The default `name` is the host and port of the management URL."""


class FeatureStatus(Schema):
    """Whether the RabbitMQ accounts that Warren connects with have the permissions for a feature."""

    name: str
    verdict: str = Field(description="ok: in all tested vhosts; warning: in some; idle: in none.")
    missing: str


class Step(Schema):
    """One step of a connection check."""

    name: str
    verdict: str = Field(description="ok, warning, critical or idle (not tried).")
    sentence: str
    remedy: str
    commands: list[str] = Field(description="Commands that fix the problem. Run them on a broker node.")


class Tested(Schema):
    """The result of a connection test. `ok` is true if no step failed."""

    ok: bool
    steps: list[Step]
    features: list[FeatureStatus] = Field(description="Empty if the test ended before the step `Acting rights`.")


def serialize_broker_summary(facts: VisibleBrokerState) -> BrokerItem:
    values, unknown = _serialize_broker_metrics(facts)
    return BrokerItem(
        id=facts.id,
        name=facts.name,
        state=Collecting(
            condition=facts.condition,
            since=None if facts.condition is Condition.LIVE else format_timestamp(facts.failing_since_ms),
            reason=facts.reason_detail,
            remedy=facts.remedy,
        ),
        whole=facts.sees_all_vhosts,
        version=facts.version,
        polled_at=format_timestamp(facts.at_ms),
        cadence_s=facts.cadence_s,
        figures=values,
        unknown=unknown,
    )


def serialize_broker_detail(facts: VisibleBrokerState, settings: Broker | None) -> BrokerFull:
    """Serialize a broker. Pass None as `settings` unless the user is an administrator of the broker."""
    return BrokerFull(
        **serialize_broker_summary(facts).model_dump(),
        erlang_version=facts.erlang,
        nodes=[_serialize_node(facts, node) for node in facts.nodes],
        vhosts=[_serialize_vhost(facts, vhost) for vhost in sorted(facts.vhosts, key=lambda vhost: vhost.name)],
        settings=_serialize_settings(settings) if settings else None,
    )


def serialize_connection_test(checks: Sequence[StepReport]) -> Tested:
    return Tested(
        ok=all(step.state != "critical" for step in checks),
        steps=[
            Step(
                name=_API_STEP_NAMES.get(step.name, step.name),
                verdict=step.state,
                sentence=step.detail,
                remedy=step.remedy,
                commands=step.commands.splitlines(),
            )
            for step in checks
        ],
        features=[
            FeatureStatus(name=feature.name, verdict=feature.verdict.value, missing=feature.missing)
            for step in checks
            for feature in step.features
        ],
    )


def _serialize_broker_metrics(facts: VisibleBrokerState) -> tuple[FigureValues, dict[str, str]]:
    names = list_default_metrics(Kind.BROKER)
    values = serialize_metrics(_compute_broker_metrics(facts, names), names)
    kind = Kind.BROKER if facts.sees_all_vhosts else Kind.VHOST
    unknown = explain_missing_metric_values(values, kind, facts.unknown, explain_missing_data(facts))
    if not facts.sees_all_vhosts:
        of_vhosts = {*list_metric_names(Kind.VHOST), "vhosts"} - {"drain_time_recent"}
        unknown = {name: why if name in of_vhosts else _LIMITED for name, why in unknown.items()}
    return values, unknown


def _compute_broker_metrics(facts: VisibleBrokerState, names: Sequence[str]) -> dict[str, float]:
    """Return a broker's metric values, computed from only the vhosts that the user can see."""
    if not facts.has_fresh_data:
        return {}
    values = dict(facts.totals)
    for name in names:
        definition = get_metric_definition(Kind.BROKER, name)
        if definition is None or definition.compute is None or name in values:
            continue
        if facts.sees_all_vhosts and facts.snapshot is not None:
            values[name] = get_metric_value(facts.snapshot, Kind.BROKER, 0, name)
        elif name in {"growth", "drain_time"}:
            growth = compute_backlog_growth(facts)
            parts = {need: np.array([facts.totals.get(need, math.nan)]) for need in definition.needs}
            values[name] = (
                growth if name == "growth" else float(definition.compute({**parts, PACE: np.array([growth / 60])})[0])
            )
        elif not definition.span_s:
            parts = {need: np.array([facts.totals.get(need, math.nan)]) for need in definition.needs}
            values[name] = float(definition.compute(parts)[0])
    return values


def _serialize_node(facts: VisibleBrokerState, node: NodeHealth) -> Node:
    names = [metric.name for metric in METRICS[Kind.NODE] if metric.shape is MetricType.GAUGE]
    values = serialize_metrics({name: getattr(node, name) for name in names} if facts.has_fresh_data else {}, names)
    return Node(
        name=node.name,
        version=node.rabbitmq_version,
        erlang_version=node.erlang_version,
        partitions=list(node.partitions),
        figures=values,
        unknown=explain_missing_metric_values(values, Kind.NODE, facts.unknown, explain_missing_data(facts)),
    )


def _serialize_vhost(facts: VisibleBrokerState, vhost: VhostHealth) -> Vhost:
    names = list_default_metrics(Kind.VHOST)
    snapshot = facts.snapshot if facts.has_fresh_data else None
    values = serialize_metrics(
        {name: get_metric_value(snapshot, Kind.VHOST, vhost.slot, name) for name in names} if snapshot else {}, names
    )
    return Vhost(
        name=vhost.name,
        readable=vhost.readable,
        figures=values,
        unknown=explain_missing_metric_values(values, Kind.VHOST, facts.unknown, explain_missing_data(facts)),
    )


def _serialize_settings(broker: Broker) -> Settings:
    settings, problem = load_settings(broker)
    return Settings(
        **{name: getattr(settings, name) for name in COLUMNS if name != "name"},
        **{_get_has_secret_field_name(name): bool(getattr(settings, name)) for name in SECRETS},
        paused=broker.paused,
        created_at=format_timestamp(broker.created_at.astimezone(dt.UTC).timestamp() * 1000) or "",
        problem=problem,
    )
