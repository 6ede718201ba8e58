"""Extracts the exception and stack trace from a failed message, without masking personal data."""

from typing import NamedTuple

from brokers.rabbitmq.libraries import read_failure, read_message
from brokers.rabbitmq.libraries.mapping import NOT_MAPPED, MappedValues


class FailureDetails(NamedTuple):
    """An exception's type, message and stack trace. Each is empty if the message doesn't have it."""

    exception: str = ""
    message: str = ""
    trace: str = ""


def extract_failure_details(
    properties: bytes, body: bytes, decoded: object = None, mapped: MappedValues = NOT_MAPPED
) -> FailureDetails:
    """If the body is in a format other than JSON, pass its decoded value as `decoded`."""
    return FailureDetails(*mapped.apply_to_failure(read_failure(read_message(properties, body, decoded)))[:3])
