"""A real broker's certificate is reported before it expires, until it is renewed."""

import pytest

from brokers.detection.detectors.certificates import DETECTOR
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from tests.support.builders import append_snapshot
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.servers.certificates import make_certificate
from tests.support.servers.services import free_port
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]


@pytest.mark.parametrize("version", [VERSIONS[0], VERSIONS[-1]])
def test_an_expiring_certificate_is_reported_until_it_is_renewed(version, tmp_path, clock):
    ca = make_certificate("Test CA", authority=True)
    (tmp_path / "ca.pem").write_text(ca.cert_pem)

    def issue(days):
        pair = make_certificate("rabbit", "127.0.0.1", signed_by=ca, days=days)
        (tmp_path / "cert.pem").write_text(pair.cert_pem)
        (tmp_path / "key.pem").write_text(pair.key_pem)
        return f"{pair.certificate.not_valid_after_utc:%Y-%m-%d}"

    date = issue((-80, 10))
    https_port = free_port()
    config = [f"listeners.ssl.1 = 127.0.0.1:{free_port()}", f"management.ssl.port = {https_port}"]
    config.append("management.ssl.ip = 127.0.0.1")
    for prefix in ("ssl_options", "management.ssl"):
        files = {"cacertfile": "ca", "certfile": "cert", "keyfile": "key"}
        config += [f"{prefix}.{setting} = {tmp_path}/{name}.pem" for setting, name in files.items()]
    with run_own_broker(version, tmp_path / "rabbitmq", config="\n".join(config)) as broker:

        def register(name, url, **settings):
            user = {"username": broker.username, "password": broker.password}
            row = services.add_broker(BrokerInput(name=name, management_url=url, **user, **settings))
            append_snapshot(row, {})
            return row

        secure = register("secure", f"https://127.0.0.1:{https_port}", ca_pem=ca.cert_pem)
        assert "the management URL" in run_detector(DETECTOR, secure).findings[0].detail
        row = register("plain", broker.management)
        [finding] = run_detector(DETECTOR, row).findings
        assert finding.severity == "warning"
        assert "amqp/ssl" in finding.detail
        assert date in finding.detail
        clock.advance(11 * 86_400)
        [finding] = run_detector(DETECTOR, row).findings
        assert (finding.severity, finding.title) == ("critical", "TLS certificate expired")
        # A certificate with a short lifetime is not due just after its renewal.
        for days in (14, 80):
            issue((-1, days))
            assert run_detector(DETECTOR, row).findings == []


def test_certificates_are_checked_after_the_health_check_fails(tmp_path):
    """Without a CA file, RabbitMQ 3.13 returns 500 once a certificate is due."""
    amqps_port, https_port = free_port(), free_port()
    config = [f"listeners.ssl.1 = 127.0.0.1:{amqps_port}", f"management.ssl.port = {https_port}"]
    config.append("management.ssl.ip = 127.0.0.1")
    for prefix, days in (("ssl_options", 2), ("management.ssl", 1)):
        pair = make_certificate("rabbit", "127.0.0.1", days=(-80, days))
        for setting, text in (("certfile", pair.cert_pem), ("keyfile", pair.key_pem)):
            (path := tmp_path / f"{prefix}.{setting}").write_text(text)
            config.append(f"{prefix}.{setting} = {path}")
    with run_own_broker("3.13", tmp_path / "rabbitmq", config="\n".join(config)) as broker:
        wait_until(lambda: "amqp/ssl" in str(broker.api("GET", "overview")["listeners"]), 60, "AMQPS is listening")
        for name, url, place in (
            ("plain", broker.management, "the AMQPS port"),
            ("secure", f"https://127.0.0.1:{https_port}", "the management URL"),
        ):
            user = {"username": broker.username, "password": broker.password}
            row = services.add_broker(BrokerInput(name=name, management_url=url, ca_pem=pair.cert_pem, **user))
            append_snapshot(row, {})
            result = run_detector(DETECTOR, row)
            assert "500" in result.error
            assert [(one.severity, place in one.detail) for one in result.findings] == [("critical", True)]
