"""What it means where something else than the management API listens at an address. Pure."""

from __future__ import annotations

from brokers.rabbitmq.errors import AnswerError, ErrorKind, TLSError, clipped

_ENTER = "Enter the management port: by default 15672, or 15671 with https://."
# The first bytes of a TLS alert, and of what AMQP answers: its header, or a frame of channel 0.
_ALERT, _AMQP = b"\x15\x03", (b"AMQP", b"\x01\x00\x00")


def from_first_bytes(start: bytes, address: str) -> AnswerError | TLSError | None:
    """Return what an answer that is not HTTP shows by its first bytes, None where that is nothing known."""
    if start.startswith(_ALERT):
        return speaks_tls(address)
    return speaks_amqp(address) if start.startswith(_AMQP) else None


def speaks_tls(address: str) -> TLSError:
    """Return the error for an address with http:// at which TLS is expected."""
    return TLSError(ErrorKind.TLS_EXPECTED, f"{address} expects TLS.", "Use https:// in the URL.")


def speaks_amqp(address: str) -> AnswerError:
    """Return the error for an AMQP port."""
    return AnswerError(ErrorKind.NOT_RABBITMQ, f"{address} is an AMQP port, not the management API.", _ENTER)


def serves_metrics(address: str, node: str) -> AnswerError:
    """Return the error for a node's Prometheus port."""
    sentence = f"{address} is the Prometheus port of {clipped(node, 80)}, not the management API."
    return AnswerError(ErrorKind.NOT_RABBITMQ, sentence, _ENTER)
