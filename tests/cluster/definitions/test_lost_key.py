"""Definitions backups after an encryption key is lost."""

import pytest
from cryptography.fernet import Fernet

from brokers.registry.models import Broker
from brokers.topology.definition_backups import decrypt_backup, save_backup
from dashboard.install.checks.key_check import check_encryption_keys
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
DEFINITIONS = {"vhosts": [{"name": "/"}]}


@pytest.fixture
def shop(settings):
    """A broker whose only definitions backup was encrypted with a key that is now lost."""
    shop = make_broker("shop")
    save_backup(shop, DEFINITIONS)
    settings.WARREN_SECRET_KEYS = [Fernet.generate_key().decode()]
    Broker.objects.update(sealed=b"")  # stands for entering the credentials again
    return shop


def test_next_nightly_backup_is_readable(shop):
    assert decrypt_backup(save_backup(shop, DEFINITIONS)) == DEFINITIONS


def test_doctor_reports_unreadable_backups(shop):
    assert "All stored credentials can be decrypted" not in repr(check_encryption_keys())
