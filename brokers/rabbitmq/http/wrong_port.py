"""Errors for a port that serves something other than the management API."""

from brokers.rabbitmq.errors import ErrorKind, ResponseError, TLSError, truncate_as_single_line

_ENTER = "Enter the management port: by default 15672, or 15671 with https://."
# The first bytes of a TLS alert, and of an AMQP response (a protocol header or a frame on channel 0).
_ALERT, _AMQP = b"\x15\x03", (b"AMQP", b"\x01\x00\x00")


def diagnose_wrong_protocol(start: bytes, address: str) -> ResponseError | TLSError | None:
    """Return a wrong-port error if the first bytes of a response are TLS or AMQP instead of HTTP, or else None."""
    if start.startswith(_ALERT):
        return build_tls_expected_error(address)
    if start.startswith(_AMQP):
        return ResponseError(ErrorKind.NOT_RABBITMQ, f"{address} is an AMQP port, not the management API.", _ENTER)
    return None


def build_tls_expected_error(address: str) -> TLSError:
    return TLSError(ErrorKind.TLS_EXPECTED, f"{address} expects TLS.", "Use https:// in the URL.")


def build_prometheus_port_error(address: str, node: str) -> ResponseError:
    detail = f"{address} is the Prometheus port of {truncate_as_single_line(node, 80)}, not the management API."
    return ResponseError(ErrorKind.NOT_RABBITMQ, detail, _ENTER)
