"""Brokers as the API takes and shows them. Secrets go in and never come out."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Callable, Sequence
from dataclasses import MISSING
from typing import Annotated, Any, TypeVar, get_type_hints

import numpy as np
from ninja import Schema
from pydantic import Field, create_model
from pydantic.fields import FieldInfo

from brokers.collect.state import Condition
from brokers.health.analysis import VhostFigures
from brokers.health.nodes import NodeFigures
from brokers.measures.current_values import PACE, value
from brokers.measures.registry import measure, names_of
from brokers.registry.credentials import SECRETS
from brokers.registry.models import Broker
from brokers.registry.settings import COLUMNS, BrokerInput
from brokers.series.metrics import METRICS, Kind, Shape
from dashboard.acting.brokers import stored
from dashboard.acting.connection import StepReport
from dashboard.api.measure_names import default_measures
from dashboard.api.shapes import Figures, FigureValues, Moment, StrictSchema, Text, Unknown, figures, moment, reasons
from dashboard.queries.figures.cell_of import why_unknown
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.overview.totals import grows

S = TypeVar("S", bound=Schema)

_HINTS = get_type_hints(BrokerInput, include_extras=True)
# What JSON has for the types of settings.
_JSON: dict[object, object] = {str: Text, tuple[str, ...]: list[Text]}
_LIMITED = "This is a broker-wide value, and your access is limited to some vhosts."


def takes_settings(*needed: str) -> Callable[[type[S]], type[S]]:
    """Give a shape the settings of a broker as fields, as their one table has them; `needed` ones must be sent."""
    fields = {}
    for name, field in BrokerInput.__dataclass_fields__.items():
        usual = ... if name in needed else "" if field.default is MISSING else field.default
        kind, info = _setting(name)
        more = Field()
        if name in SECRETS:
            written = f"{info.description or ''} Write-only.".strip()
            more = Field(description=written, json_schema_extra={"writeOnly": True})
        fields[name] = (Annotated[kind, info, more], usual)
    return lambda shape: _with_fields(shape, fields)


def shows_settings(shape: type[S]) -> type[S]:
    """Give a shape the settings of a broker as an answer has them: of a secret, whether there is one."""
    fields: dict[str, Any] = {}
    for name in COLUMNS:
        kind, info = _setting(name)
        fields[name] = (kind, Field(description=info.description))
    del fields["name"]
    return _with_fields(shape, fields | {_has(secret): (bool, ...) for secret in SECRETS})


def _setting(name: str) -> tuple[Any, FieldInfo]:
    """Return a setting's type in JSON, and what its table says of it."""
    hint = _HINTS[name]
    return _JSON.get(hint.__origin__, hint.__origin__), hint.__metadata__[0]


def _with_fields(shape: type[S], fields: dict[str, Any]) -> type[S]:
    return create_model(shape.__name__, __base__=shape, __doc__=shape.__doc__, **fields)


def _has(secret: str) -> str:
    return f"has_{secret.removesuffix('_pem')}"


# Programs find a step by the name that it had in released versions.
_RELEASED_STEP_NAMES = {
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
    """A cluster node. Sizes are in bytes and `uptime` is in seconds. Alarms and `running` are 0 or 1."""

    name: str
    version: str
    erlang_version: str
    partitions: list[str]
    figures: Figures
    unknown: Unknown


class Vhost(Schema):
    """A vhost. Rates are per second."""

    name: str
    readable: bool | None = Field(description="Whether the monitoring user can read the vhost. Null if unknown.")
    figures: Figures
    unknown: Unknown


@shows_settings
class Settings(Schema):
    """A broker's connection settings. Secrets are only reported as set or not set."""

    paused: bool
    created_at: Moment
    problem: str = Field(description="Why the stored secrets can't be decrypted. Empty if there is no problem.")


class BrokerFull(BrokerItem):
    """A broker with its nodes, vhosts and settings."""

    erlang_version: str
    nodes: list[Node] = Field(description="Empty unless you can see the whole broker.")
    vhosts: list[Vhost]
    settings: Settings | None = Field(description="Null unless you are an administrator of the broker.")


@takes_settings()
class BrokerChange(StrictSchema):
    """The broker settings to update. Omitted fields keep their values."""


@takes_settings("name", "management_url")
class BrokerNew(BrokerChange):
    """A broker to add."""


class FeatureStatus(Schema):
    """Whether the broker users' permissions enable a feature."""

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
    """A connection check. `ok`: no step failed."""

    ok: bool
    steps: list[Step]
    features: list[FeatureStatus] = Field(description="Empty if the test ended before the step `Acting rights`.")


def item(facts: BrokerFacts) -> BrokerItem:
    """Return a broker for a list."""
    values, unknown = _figures(facts)
    return BrokerItem(
        id=facts.id,
        name=facts.name,
        state=Collecting(
            condition=facts.condition,
            since=None if facts.condition is Condition.LIVE else moment(facts.failing_since_ms),
            reason=facts.reason_sentence,
            remedy=facts.remedy,
        ),
        whole=facts.sees_all_vhosts,
        version=facts.version,
        polled_at=moment(facts.at_ms),
        cadence_s=facts.cadence_s,
        figures=values,
        unknown=unknown,
    )


def full(facts: BrokerFacts, settings: Broker | None) -> BrokerFull:
    """Return a broker with all that the person sees of it; `settings` is given for its administrators alone."""
    return BrokerFull(
        **item(facts).model_dump(),
        erlang_version=facts.erlang,
        nodes=[_node(facts, node) for node in facts.nodes],
        vhosts=[_vhost(facts, vhost) for vhost in sorted(facts.vhosts, key=lambda vhost: vhost.name)],
        settings=_settings(settings) if settings else None,
    )


def steps(checks: Sequence[StepReport]) -> Tested:
    """Return a connection check's steps."""
    return Tested(
        ok=all(step.state != "critical" for step in checks),
        steps=[
            Step(
                name=_RELEASED_STEP_NAMES.get(step.name, step.name),
                verdict=step.state,
                sentence=step.sentence,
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


def _figures(facts: BrokerFacts) -> tuple[FigureValues, dict[str, str]]:
    names = default_measures(Kind.BROKER)
    values = figures(_broker_values(facts, names), names)
    kind = Kind.BROKER if facts.sees_all_vhosts else Kind.VHOST
    unknown = reasons(values, kind, facts.unknown, why_unknown(facts))
    if not facts.sees_all_vhosts:
        of_vhosts = {*names_of(Kind.VHOST), "vhosts"} - {"drain_time_recent"}
        unknown = {name: why if name in of_vhosts else _LIMITED for name, why in unknown.items()}
    return values, unknown


def _broker_values(facts: BrokerFacts, names: Sequence[str]) -> dict[str, float]:
    """Return the measures of a broker: of who sees some vhosts, those that their sums suffice for."""
    if not facts.fresh:
        return {}
    values = dict(facts.totals)
    for name in names:
        definition = measure(Kind.BROKER, name)
        if definition is None or definition.compute is None or name in values:
            continue
        if facts.sees_all_vhosts and facts.snapshot is not None:
            values[name] = value(facts.snapshot, Kind.BROKER, 0, name)
        elif name in {"growth", "drain_time"}:
            growth = grows(facts)
            parts = {need: np.array([facts.totals.get(need, math.nan)]) for need in definition.needs}
            values[name] = (
                growth if name == "growth" else float(definition.compute({**parts, PACE: np.array([growth / 60])})[0])
            )
        elif not definition.span_s:
            parts = {need: np.array([facts.totals.get(need, math.nan)]) for need in definition.needs}
            values[name] = float(definition.compute(parts)[0])
    return values


def _node(facts: BrokerFacts, node: NodeFigures) -> Node:
    names = [metric.name for metric in METRICS[Kind.NODE] if metric.shape is Shape.GAUGE]
    values = figures({name: getattr(node, name) for name in names} if facts.fresh else {}, names)
    return Node(
        name=node.name,
        version=node.rabbitmq_version,
        erlang_version=node.erlang_version,
        partitions=list(node.partitions),
        figures=values,
        unknown=reasons(values, Kind.NODE, facts.unknown, why_unknown(facts)),
    )


def _vhost(facts: BrokerFacts, vhost: VhostFigures) -> Vhost:
    names = default_measures(Kind.VHOST)
    snapshot = facts.snapshot if facts.fresh else None
    values = figures({name: value(snapshot, Kind.VHOST, vhost.slot, name) for name in names} if snapshot else {}, names)
    return Vhost(
        name=vhost.name,
        readable=vhost.readable,
        figures=values,
        unknown=reasons(values, Kind.VHOST, facts.unknown, why_unknown(facts)),
    )


def _settings(broker: Broker) -> Settings:
    settings, problem = stored(broker)
    return Settings(
        **{name: getattr(settings, name) for name in COLUMNS if name != "name"},
        **{_has(name): bool(getattr(settings, name)) for name in SECRETS},
        paused=broker.paused,
        created_at=moment(broker.created_at.astimezone(dt.UTC).timestamp() * 1000) or "",
        problem=problem,
    )
