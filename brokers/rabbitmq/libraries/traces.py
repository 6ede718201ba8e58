"""Finds the exception in a stack trace or an error message."""

import re
from functools import lru_cache
from typing import Final

from brokers.rabbitmq.libraries.base import (
    Failure,
)

LONGEST: Final = 500
# An exception type, optionally followed by a colon and a message.
_RAISED: Final = re.compile(
    r"\b([A-Za-z_][\w.$\\`+]*(?:Exception|Error|Fault|Failure|Timeout|Interrupt|Exit))\b(?:\s*:\s*([^\r\n]*))?"
)
_NAMED: Final = re.compile(r"([A-Za-z_][\w$`+]*(?:[.\\][\w$`+]+)+)(?:\s*:\s*([^\r\n]*))?")
_UNINDENTED_LINE: Final = re.compile(r"\n(\S[^\n]*)")
_FRAME: Final = re.compile(r"\n[ \t]+at ")
# Spring Cloud Stream 5 records this text for every failure. Only the trace has the application's error.
_RETRY_WRAPPER: Final = "Retry policy for operation "
# Spring AMQP quotes the method's signature, or lists it after a failed conversion.
_LISTENER: Final = re.compile(r"(?:Listener method '|\nMethod \[)(?:[^\n(]{0,500} )?([\w.$-]{1,300})[(']")


def find_listener(trace: str) -> str:
    """Return the listener method that a stack trace names, such as `shop.Search.index`, or ""."""
    match = _LISTENER.search(trace) if "ListenerExecutionFailedException" in trace[:LONGEST] else None
    return match[1] if match else ""


def complete_failure(failure: Failure) -> Failure:
    """Fill in a missing exception type and message from the stack trace or the error text."""
    if failure.exception or not (failure.trace or failure.message):
        return failure
    exception, text = parse_exception_line(
        _find_root_cause_line(failure.trace) if failure.trace else failure.message[: 4 * LONGEST]
    )
    if failure.trace and failure.message and not failure.message.startswith(_RETRY_WRAPPER):
        text = failure.message
    return Failure(exception, text, *failure[2:])


@lru_cache(maxsize=1024)
def parse_exception_line(text: str) -> tuple[str, str]:
    """Split a line into an exception type and message. The type is empty if none is found."""
    match = _RAISED.search(text) or _NAMED.match(text)
    if match:
        return match[1], (match[2] or "").strip()
    return "", text.strip().split("\n", 1)[0]


def _find_root_cause_line(trace: str) -> str:
    if trace.startswith("Traceback") or "\nTraceback" in trace[:2000]:
        # Python names the exception after the last frame. Its message can go on for many lines, indented or not.
        line = _UNINDENTED_LINE.search(trace, trace.rfind('\n  File "') + 1)
        return line[1][:LONGEST] if line else ""
    for mark in ("Caused by: ", "---> "):
        _, found, cause = trace.rpartition(mark)
        if found:
            return cause[:LONGEST].split("\n", 1)[0]
    # Other lines can precede the exception. Frames are left out, because `createError` looks like an exception type.
    return _FRAME.split(trace[:LONGEST], 1)[0]
