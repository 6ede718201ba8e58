"""Reports TLS certificates that have expired or expire soon."""

import datetime as dt
from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.core.text.wording import format_truncated_list
from brokers.detection.clients.reading import clean_name, get_api
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.address import find_amqp_address
from brokers.rabbitmq.connect.handshake import Certificate, perform_tls_handshake
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ServerSideError
from brokers.rabbitmq.http.deadline_sockets import resolve_host
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import CERTIFICATE_CHECK, HealthCheck

# Automatic renewals usually happen with 30 days or a third of the lifetime left, so the warning comes after both.
_WARNING_MS: Final = 21 * DAY_MS
_WARNING_SHARE: Final = 0.25
_CRITICAL_SHARE: Final = 1 / 7
_TIMEOUT_S: Final = 5
# Behind a load balancer, any node may respond. This many checks per node are expected to reach each of them.
_CHECKS_PER_NODE: Final = 5


class _Place(NamedTuple):
    """Where a certificate is used. `node` is empty for the result of a handshake, which may be a proxy's."""

    node: str
    listener: str
    is_ca: bool = False


class _Expiry(msgspec.Struct):
    ends_ms: int
    warning_ms: float = _WARNING_MS
    missed_checks: int = 0


class _State(msgspec.Struct):
    expiries: dict[_Place, _Expiry] = {}


def detect(context: Context) -> Result:
    api = get_api(context.broker)
    known = context.load_state(_State).expiries
    expiries, error = {}, ""
    certificates = {"the management URL": _fetch_certificate(api.endpoint)}
    try:
        check = api.run_health_check(CERTIFICATE_CHECK)
    except ServerSideError as failure:
        # On some versions, the check fails if a certificate is due and its listener has no CA file.
        check, expiries, error = None, dict(known), f"{failure.detail} {failure.remedy}".strip()
        certificates["the AMQPS port"] = _fetch_amqps_certificate(api)
    for place, ends_ms in _list_expiries(check or HealthCheck()):
        before = known.get(place, _Expiry(ends_ms))
        # RabbitMQ doesn't report a certificate's lifetime, but a renewal reveals it.
        is_renewed = ends_ms > before.ends_ms and not place.is_ca
        warning_ms = _compute_warning_ms(ends_ms - context.now_ms) if is_renewed else before.warning_ms
        expiries[place] = _Expiry(ends_ms, warning_ms)
    responded = {"", *(place.node for place in expiries)}
    other_nodes = len(context.snapshot.table(Kind.NODE).objects) - 1
    for place, expiry in known.items():
        expiry.missed_checks += 1
        if place.node not in responded and expiry.missed_checks <= _CHECKS_PER_NODE * other_nodes:
            expiries[place] = expiry
    for listener, certificate in certificates.items():
        if certificate is None:
            continue
        lifetime_ms = (certificate.ends - certificate.starts).total_seconds() * 1000
        served = _Expiry(round(certificate.ends.timestamp() * 1000), _compute_warning_ms(lifetime_ms))
        expiries |= {place: served for place, one in expiries.items() if one.ends_ms == served.ends_ms}
        expiries[_Place("", listener)] = served
    return Result(list(_build_findings(expiries, context.now_ms)), error=error, state=_State(expiries))


def _compute_warning_ms(lifetime_ms: float) -> float:
    return min(_WARNING_MS, max(0, lifetime_ms) * _WARNING_SHARE)


def _list_expiries(check: HealthCheck) -> Iterator[tuple[_Place, int]]:
    for one in check.expired:
        listener = clean_name(f"{one.protocol} port {one.port}")
        if dates := list(_parse_dates(one.certfile_expires_on)):
            yield _Place(one.node, listener), min(dates)
        # A CA bundle often has roots that expired long ago, and they must not hide the next one.
        if dates := list(_parse_dates(one.cacertfile_expires_on)):
            yield _Place(one.node, listener, is_ca=True), max(dates)


def _parse_dates(values: object) -> Iterator[int]:
    for value in values if isinstance(values, list) else ():
        try:
            date = dt.datetime.strptime(f"{value} Z", "%Y-%m-%d %H:%M:%S %z")
        except ValueError:
            continue  # RabbitMQ lists an error for a PEM entry that isn't a certificate, such as a key
        yield round(date.timestamp() * 1000)


def _fetch_certificate(endpoint: Endpoint) -> Certificate | None:
    if endpoint.scheme != "https":
        return None
    try:
        addresses = resolve_host(endpoint.host, endpoint.port, _TIMEOUT_S)
    except OSError as error:
        raise translate_network_error(error, endpoint.management_url, _TIMEOUT_S) from error
    return perform_tls_handshake(endpoint, addresses, _TIMEOUT_S).certificate


def _fetch_amqps_certificate(api: Management) -> Certificate | None:
    urls = tuple(url for url in api.endpoint.amqp_urls if url.startswith("amqps:"))
    # `amqp_external` requires a TLS listener. Warren doesn't sign in, so the certificate needs no verification.
    endpoint = replace(api.endpoint, amqp_urls=urls, amqp_external=True, verify=False)
    try:
        address = find_amqp_address(endpoint, api.fetch_overview, "")
        return _fetch_certificate(replace(endpoint, management_url=f"https://{address.host_and_port}"))
    except BrokerError:
        return None  # the health check's error is reported


def _build_findings(expiries: dict[_Place, _Expiry], now_ms: int) -> Iterator[Finding]:
    due = {place: one for place, one in expiries.items() if one.ends_ms - now_ms <= one.warning_ms}
    own_dates = {one.ends_ms for place, one in due.items() if not place.is_ca}
    # A self-signed certificate is its own CA.
    due = {place: one for place, one in due.items() if not place.is_ca or one.ends_ms not in own_dates}
    for is_ca in sorted({place.is_ca for place in due}):
        first = min((one for place, one in due.items() if place.is_ca == is_ca), key=lambda one: one.ends_ms)
        places = sorted(place for place, one in due.items() if one.ends_ms == first.ends_ms)
        names = [f"{place.listener} on {place.node}" if place.node else place.listener for place in places]
        left_ms = first.ends_ms - now_ms
        noun = "CA certificate" if is_ca else "TLS certificate"
        date = dt.datetime.fromtimestamp(first.ends_ms / 1000, dt.UTC)
        severity = Severity.CRITICAL if left_ms <= first.warning_ms * _CRITICAL_SHARE else Severity.WARNING
        if is_ca:
            # The file may hold many CAs, and RabbitMQ doesn't report which of them clients use.
            severity = Severity.WARNING
        yield Finding(
            code="ca_certificate_expiry" if is_ca else "certificate_expiry",
            kind="broker",
            severity=severity,
            title=f"{noun} expires soon" if left_ms > 0 else f"{noun} expired",
            detail=f"A {noun} of {format_truncated_list(names[:3], len(names))} "
            f"{'expires' if left_ms > 0 else 'expired'} on {date:%Y-%m-%d} (UTC). "
            "Clients that rely on an expired certificate can’t connect.",
            advice="Renew the certificate on every node and proxy that uses it.",
            may_be_intended=is_ca and left_ms <= 0,
            delay_ms=0,
        )


DETECTOR = Detector(name="certificates", label="Certificate check", detect=detect, schedule=Schedule.ROUTINE)
