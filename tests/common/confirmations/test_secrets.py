"""Tests for masking passwords in URIs and restoring them only for the original host."""

import pytest

from brokers.rabbitmq.errors import clean_broker_error_text
from brokers.rabbitmq.secrets import MaskedSecretError, hide_secrets, restore_secrets
from tests.support.cases import all_cases


@all_cases(
    ("uri", "shown"),
    [
        ("amqp://u:p%40ss@host/shop", "amqp://u:********@host/shop"),
        ("amqp://:token@host", "amqp://:********@host"),
        ("amqp://u:p@s/s@host", "amqp://u:********@host"),
        (
            "amqps://host:5671/v?heartbeat=5&password=KEY&verify=no",
            "amqps://host:5671/v?heartbeat=5&password=********&verify=no",
        ),
        ("amqps://u:pw@far?password=a@b", "amqps://u:********@far?password=********"),
        ("amqp://me@corp.com:S3<C>R ET@h", "amqp://me@corp.com:********@h"),
        ("amqp:/u:S3CRET@h", "amqp:/u:********@h"),
        ("amqp://a:1@x amqp://b:2@y", "amqp://a:********@x amqp://b:********@y"),
        ('"amqp://u:S3 CRET@h" failed on rabbit@node', '"amqp://u:********@h" failed on rabbit@node'),
        ("amqp://h:5672 refused rabbit@node", "amqp://h:5672 refused rabbit@node"),
        ("http://h:15672/api/nodes/rabbit@node", "http://h:15672/api/nodes/rabbit@node"),
        ("amqp://a:1@x,amqp://b:2@y", "amqp://a:********@x,amqp://b:********@y"),
        (["amqp://a:1@x", "amqp:///shop"], ["amqp://a:********@x", "amqp:///shop"]),
        ({"value": {"uri": "amqp://a:1@x", "n": 1}}, {"value": {"uri": "amqp://a:********@x", "n": 1}}),
    ],
)
def test_password_in_a_uri_is_hidden_and_restored(uri, shown):
    assert hide_secrets(uri) == shown
    assert restore_secrets(shown, uri) == uri


def test_password_is_masked_in_broker_errors():
    assert "S3CRET" not in clean_broker_error_text('<<"amqp://h?heartbeat=x&amp;password=S3CRET">> is not valid')


def test_restoring_secrets_preserves_booleans():
    assert restore_secrets({"on": True}, {"on": 1})["on"] is True


def test_reordering_uris_keeps_their_passwords():
    stored = ["amqp://a:1@x/shop", "amqp://a:2@y/shop?password=3"]
    edited = ["amqp://a:********@y/other?password=********", "amqp://a:********@x/shop", "amqp://new:4@z"]
    assert restore_secrets(edited, stored) == ["amqp://a:2@y/other?password=3", "amqp://a:1@x/shop", "amqp://new:4@z"]


@all_cases("edited", ["amqp://a:********@elsewhere", "amqp://b:********@x", "amqp://a:********@x:5673"])
def test_password_is_not_sent_to_another_host_or_user(edited):
    with pytest.raises(MaskedSecretError):
        restore_secrets(edited, "amqp://a:1@x")
