"""Tests for storing and exposing a broker's settings."""

from dataclasses import fields

import pytest
from cryptography.fernet import Fernet
from django.conf import settings

from brokers.rabbitmq.endpoint import Endpoint
from brokers.registry import services
from brokers.registry.credentials import SECRETS, Secrets, decrypt_secrets
from brokers.registry.models import Broker
from brokers.registry.settings import COLUMNS, BrokerInput, build_endpoint, load_broker_settings
from dashboard.cluster.api.broker_schemas import BrokerChange, Settings
from tests.support.servers.certificates import make_certificate

PAIR = make_certificate("warren")
# Every setting has a non-default value.
FULL = BrokerInput(
    name="shop",
    management_url="https://rabbit:15671",
    prometheus_urls=("http://one:15692", "http://two:15692"),
    username="watch",
    password="first-secret",
    verify_tls=False,
    ca_pem=PAIR.cert_pem,
    client_cert_pem=PAIR.cert_pem,
    client_key_pem=PAIR.key_pem,
    cadence_s=7,
    budget_percent=3.5,
    budget_kb_s=700,
    prometheus_username="scraper",
    prometheus_password="second-secret",
    prometheus_ca_pem=PAIR.cert_pem,
    acting_username="mover",
    acting_password="third-secret",
    amqp_urls=("amqps://one:5671",),
    production=True,
)


@pytest.mark.django_db
def test_every_setting_is_stored_and_read_back() -> None:
    broker = services.add_broker(FULL)
    assert load_broker_settings(Broker.objects.get()) == FULL
    assert decrypt_secrets(broker).acting_password == "third-secret"
    assert "secret" not in str(Broker.objects.values())
    assert services.edit_broker(broker.pk, FULL).revision == 2
    assert load_broker_settings(Broker.objects.get()) == FULL


@pytest.mark.django_db
def test_stored_url_that_contains_an_at_sign_stays_valid() -> None:
    broker = services.add_broker(FULL)
    Broker.objects.update(management_url="https://proxy.example.org/rabbit/x@y")
    stored = load_broker_settings(Broker.objects.get())
    assert build_endpoint(stored).management_url == "https://proxy.example.org/rabbit/x%40y"
    assert services.validate_broker(stored, broker.pk) == {}


def test_settings_match_the_model_and_api_fields() -> None:
    columns = {field.name for field in Broker._meta.get_fields()}
    assert set(COLUMNS) <= columns
    assert {field.name for field in fields(Endpoint)} - {"verify"} <= {*COLUMNS, *SECRETS}
    assert set(BrokerChange.model_fields) == {*COLUMNS, *SECRETS}
    assert set(COLUMNS) - {"name"} <= set(Settings.model_fields)


def test_secrets_with_missing_fields_can_be_decrypted() -> None:
    before = b'{"password":"old","token":"","client_key_pem":"","prometheus_password":""}'
    sealed = Fernet(settings.WARREN_SECRET_KEYS[0]).encrypt(before)
    assert decrypt_secrets(Broker(sealed=sealed)) == Secrets(password="old")
