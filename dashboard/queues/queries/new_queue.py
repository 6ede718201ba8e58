"""Previews the policies and settings that would apply to a new queue."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.policies.policy import ARGUMENT, DEFAULT, Setting, find_matching_policy, get_effective_settings
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from dashboard.common.queues.definition import format_setting_value


@dataclass(frozen=True, slots=True)
class NewQueueSetting:
    """A new queue's setting. If a policy and an argument both define it, `hidden` is the overridden value."""

    name: str
    text: str
    source: str
    hidden: str = ""
    remark: str = ""


@dataclass(frozen=True, slots=True)
class NewQueuePreview:
    """The policies and settings that would apply to a new queue.

    `taken` is true if the name is in use. `problem` is the error message if the policies could not be read.
    """

    policy: str = ""
    operator_policy: str = ""
    settings: tuple[NewQueueSetting, ...] = ()
    problem: str = ""
    taken: bool = False


def preview_new_queue(
    broker: Broker, vhost: str, name: str, arguments: Mapping[str, Any], version: str
) -> NewQueuePreview:
    """Fetch the broker's policies and return the settings that a new queue would get."""
    kind = str(arguments["x-queue-type"])
    own = {key: value for key, value in arguments.items() if key != "x-queue-type"}
    try:
        api = get_http_clients(broker).api
        applying = [
            find_matching_policy(some, vhost, name, kind, version=version)
            for some in (api.list_policies(vhost), api.list_operator_policies(vhost))
        ]
        taken = api.get(["queues", vhost, name], {"columns": "name"}).status == 200
    except DecryptionError as error:
        return NewQueuePreview(problem=str(error))
    except BrokerError as error:
        return NewQueuePreview(problem=error.detail)
    policy, operator = applying
    settings = get_effective_settings(own, policy, operator, kind, version)
    return NewQueuePreview(
        policy.name if policy else "",
        operator.name if operator else "",
        tuple(_format_setting(value) for value in settings if value.source != ARGUMENT or value.hides or value.remark),
        taken=taken,
    )


def _format_setting(setting: Setting) -> NewQueueSetting:
    source = {ARGUMENT: "argument", DEFAULT: "default"}.get(setting.source, setting.source)
    hidden = format_setting_value(setting.hides[0].value) if setting.hides else ""
    return NewQueueSetting(setting.name, format_setting_value(setting.value), source, hidden, setting.remark)
