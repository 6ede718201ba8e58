"""Checks a definitions file that a tool imports through the gateway, and keeps the passwords that it omits."""

from collections.abc import Iterator, Mapping
from typing import Any

from brokers.rabbitmq.definitions.import_plan import convert_to_step
from brokers.rabbitmq.definitions.sections import PARAMETERS, POLICIES, SECTIONS, InvalidRecordError, Record, Section
from brokers.rabbitmq.definitions.settings import describe_invalid_argument
from brokers.rabbitmq.definitions.users import keep_password, omits_password
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from dashboard.accounts.audit import ActionRefusedError


def refuse_invalid_arguments(document: Mapping[str, Any], vhost: str) -> None:
    """Raise ActionRefusedError for an argument of the wrong type, at which RabbitMQ would stop halfway."""
    for section, record in _iter_records(document, vhost):
        if reason := describe_invalid_argument(section, record):
            raise ActionRefusedError(_describe_refusal(section, record, reason))


def list_imported_steps(document: Mapping[str, Any], vhost: str) -> list[Step]:
    """Return the operations that importing a file into a vhost amounts to. An empty `vhost` is the whole broker."""
    steps = (convert_to_step(section, record) for section, record in _iter_records(document, vhost))
    return [step for step in steps if step is not None]


def keep_omitted_passwords(calls: OperationCalls, document: dict[str, Any]) -> dict[str, Any]:
    """Return the file with the current password hash of each user for whom it has none. Raises BrokerError."""
    users = document.get("users")
    if not isinstance(users, list) or not any(isinstance(user, dict) and omits_password(user) for user in users):
        return document
    current = {user["name"]: user for user in calls.fetch_json("users") or ()}

    def complete(user: Any) -> Any:
        is_kept = isinstance(user, dict) and omits_password(user) and str(user.get("name")) in current
        return keep_password(user, current[str(user["name"])]) if is_kept else user

    return {**document, "users": [complete(user) for user in users]}


def _iter_records(document: Mapping[str, Any], vhost: str) -> Iterator[tuple[Section, Record]]:
    """Yield the valid records that belong to a vhost.

    Raises ActionRefusedError for an invalid policy or parameter, because its effect on messages can't be checked.
    """
    for section in SECTIONS.values():
        records = document.get(section.name)
        for raw in records if section.in_vhost and isinstance(records, list) else ():
            record = raw if isinstance(raw, dict) else {}
            try:
                yield section, section.normalize_record({**record, "vhost": vhost} if vhost else record)
            except InvalidRecordError as error:
                if section in (POLICIES, PARAMETERS):
                    raise ActionRefusedError(_describe_refusal(section, record, str(error))) from error


def _describe_refusal(section: Section, record: Mapping[str, Any], reason: str) -> str:
    return f"Nothing was imported. Fix {section.label} {section.get_display_name(record)} first: {reason}"
