"""What somebody would get who declares a queue: its definition, and the policies that would apply to it."""

from __future__ import annotations

import json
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
    """A setting as it will hold. `hidden` is a value that it goes before, with its `source` where that isn't it."""

    name: str
    text: str
    source: str
    hidden: str = ""
    remark: str = ""


@dataclass(frozen=True, slots=True)
class NewQueue:
    """What would be declared. `problem` says why policies are unknown; `taken`: there is a queue with this name."""

    definition: str
    policy: str = ""
    operator_policy: str = ""
    settings: tuple[NewSetting, ...] = ()
    problem: str = ""
    taken: bool = False


def preview(broker: Broker, vhost: str, name: str, arguments: Mapping[str, Any], version: str) -> NewQueue:
    """Return what declaring a queue would give. Asks the broker for its policies."""
    kind = str(arguments["x-queue-type"])
    own = {key: value for key, value in arguments.items() if key != "x-queue-type"}
    definition = json.dumps({"type": kind, "durable": True, "arguments": own}, indent=2, ensure_ascii=False)
    if not vhost or not name:
        return NewQueue(definition)
    try:
        pools = http_clients(broker)
        api = Management(pools.endpoint, client=pools.management)
        applying = [
            matching(some, vhost, name, kind, version=version)
            for some in (api.policies(vhost), api.operator_policies(vhost))
        ]
        taken = api.get(["queues", vhost, name], {"columns": "name"}).status == 200
    except SealedError as error:
        return NewQueue(definition, problem=str(error))
    except BrokerError as error:
        return NewQueue(definition, problem=error.sentence)
    policy, operator = applying
    settings = effective(own, policy, operator, kind, version)
    return NewQueue(
        definition,
        policy.name if policy else "",
        operator.name if operator else "",
        tuple(_setting(value) for value in settings if value.source != ARGUMENT or value.hides or value.remark),
        taken=taken,
    )


def _setting(setting: Setting) -> NewSetting:
    source = {ARGUMENT: "yours", DEFAULT: "the default"}.get(setting.source, setting.source)
    hidden = value_text(setting.hides[0].value) if setting.hides else ""
    return NewSetting(setting.name, value_text(setting.value), source, hidden, setting.remark)
