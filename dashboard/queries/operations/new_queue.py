"""The policies and settings that would apply to a new queue."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.policy import ARGUMENT, DEFAULT, Setting, effective, matching
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard.queries.queue_page.definition import value_text


@dataclass(frozen=True, slots=True)
class NewSetting:
    """An effective setting. `hidden` is a value that it overrides."""

    name: str
    text: str
    source: str
    hidden: str = ""
    remark: str = ""


@dataclass(frozen=True, slots=True)
class NewQueue:
    """`problem` says why the policies are unknown. `taken` means that a queue with this name exists."""

    policy: str = ""
    operator_policy: str = ""
    settings: tuple[NewSetting, ...] = ()
    problem: str = ""
    taken: bool = False


def preview(broker: Broker, vhost: str, name: str, arguments: Mapping[str, Any], version: str) -> NewQueue:
    """Match a new queue against the policies that the broker has now."""
    kind = str(arguments["x-queue-type"])
    own = {key: value for key, value in arguments.items() if key != "x-queue-type"}
    try:
        pools = http_clients(broker)
        api = Management(pools.endpoint, client=pools.management)
        applying = [
            matching(some, vhost, name, kind, version=version)
            for some in (api.policies(vhost), api.operator_policies(vhost))
        ]
        taken = api.get(["queues", vhost, name], {"columns": "name"}).status == 200
    except SealedError as error:
        return NewQueue(problem=str(error))
    except BrokerError as error:
        return NewQueue(problem=error.sentence)
    policy, operator = applying
    settings = effective(own, policy, operator, kind, version)
    return NewQueue(
        policy.name if policy else "",
        operator.name if operator else "",
        tuple(_setting(value) for value in settings if value.source != ARGUMENT or value.hides or value.remark),
        taken=taken,
    )


def _setting(setting: Setting) -> NewSetting:
    source = {ARGUMENT: "argument", DEFAULT: "default"}.get(setting.source, setting.source)
    hidden = value_text(setting.hides[0].value) if setting.hides else ""
    return NewSetting(setting.name, value_text(setting.value), source, hidden, setting.remark)
