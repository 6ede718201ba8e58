"""Tests for validating edits to a broker."""

from dataclasses import replace

import pytest

from brokers.registry import services
from brokers.registry.settings import BrokerInput, load_broker_settings
from tests.support.builders import make_broker
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db


def test_edit_with_stale_revision_is_rejected() -> None:
    broker = make_broker("shop", management_url="http://one:15672")
    given = load_broker_settings(broker)
    services.edit_broker(broker.pk, replace(given, management_url="http://elsewhere:15672"))
    with pytest.raises(services.InvalidBrokerError, match="Someone else just changed"):
        services.edit_broker(broker.pk, given, broker.revision)
    broker.refresh_from_db()
    assert broker.management_url == "http://elsewhere:15672"
    assert services.edit_broker(broker.pk, given, broker.revision).management_url == "http://one:15672"


@all_cases("token", ["abc\n", "a b", "tö…k", "a\x00b", "a\x7f"])
def test_token_with_invalid_characters_is_rejected(token: str) -> None:
    given = BrokerInput(name="shop", management_url="http://one:15672", token=token)
    assert "Paste it again" in services.validate_broker(given)["token"]
    assert "token" not in services.validate_broker(replace(given, token="eyJhbGciOi.J9-_~+/="))
    assert "token" not in services.validate_broker(replace(given, token=""))
