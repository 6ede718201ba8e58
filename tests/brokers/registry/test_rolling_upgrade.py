"""Tests that the released version can still write to the new schema during a rolling upgrade."""

from __future__ import annotations

import pytest
from django.db import connection

from brokers.registry.models import Broker
from dashboard.accounts.models import Grant, User

NOW = "2026-12-01 10:00:00+00:00"
RELEASED = {
    Broker: {
        "name": "shop",
        "management_url": "http://127.0.0.1:9",
        "prometheus_urls": "",
        "username": "watch",
        "sealed": b"",
        "verify_tls": True,
        "ca_pem": "",
        "client_cert_pem": "",
        "cadence_s": 5,
        "budget_percent": 2.0,
        "budget_kb_s": 1000,
        "prometheus_username": "",
        "prometheus_ca_pem": "",
        "read_every_ms": "{}",
        "paused": False,
        "created_at": NOW,
        "revision": 0,
    },
    User: {
        "username": "ann",
        "password": "!",
        "first_name": "",
        "last_name": "",
        "email": "",
        "is_staff": False,
        "is_superuser": False,
        "is_active": True,
        "date_joined": NOW,
        "must_change_password": False,
        "should_change_password": False,
    },
    Grant: {"user_id": 1, "role": "operator", "vhost_pattern": "", "created_at": NOW},
}


@pytest.mark.django_db
def test_previous_version_can_insert_brokers_and_users() -> None:
    with connection.cursor() as cursor:
        for model, values in RELEASED.items():
            given = values | ({"user_id": User.objects.get().pk} if model is Grant else {})
            places = ", ".join(["%s"] * len(given))
            cursor.execute(
                f"INSERT INTO {model._meta.db_table} ({', '.join(given)}) VALUES ({places})", list(given.values())
            )
    broker, grant = Broker.objects.get(), Grant.objects.get()
    assert (broker.acting_username, broker.amqp_urls, broker.away) == ("", "", {})
    assert (grant.user.queue_columns, grant.extra_permissions) == ("", frozenset())
