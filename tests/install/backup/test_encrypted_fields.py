"""Fails if something depends on the keys without being in the registry of encrypted fields."""

import re
from pathlib import Path

import pytest
from django.apps import apps

from brokers.registry.models import Broker
from dashboard.core.config.keys.registry import ENCRYPTED_FIELDS
from tests.install.backup.commands import dump_database, store_secrets
from tests.releases.sample.encrypted import write_stored_messages

ROOT = Path(__file__).resolve().parents[3]
REGISTERED = {f"{field.model}.{field.column}" for field in ENCRYPTED_FIELDS}
# Where the result of each call that encrypts or signs is stored. None: it lasts no longer than a page or session.
DESTINATIONS = {
    "brokers/notifications/channels/services.py": ["alerts.Channel.sealed"],
    "brokers/messages/cipher.py": ["letters.Scan.sealed_key", "letters.ArchiveKey.sealed_key"],
    # A later migration moves these into the store.
    "brokers/messages/migrations/0043_encrypt_archive.py": ["letters.ArchiveKey.sealed_key"],
    "brokers/jobs/uploads.py": ["jobs.UploadPart.sealed"],
    "brokers/registry/credentials.py": ["registry.Broker.sealed"],
    "brokers/topology/definition_backups.py": ["topology.DefinitionsCopy.sealed"],
    "brokers/topology/definition_uploads.py": ["topology.DefinitionsUpload.sealed"],
    "dashboard/accounts/undo_log.py": ["accounts.AuditStep.sealed_undo"],
    "dashboard/integrations/gateway/direct_connections.py": [None],
    "dashboard/install/checks/shared_settings.py": [None],
    "dashboard/core/config/keys/registry.py": ["mfa.Authenticator.data"],
    "dashboard/messages/views/replay_preview.py": [None],
    "dashboard/connections/queries/handles.py": [None],
    "dashboard/common/metrics/cell_keys.py": [None],
    "dashboard/accounts/second_factor/adapter.py": ["mfa.Authenticator.data"],
    "dashboard/accounts/second_factor/forms.py": [None],
    "dashboard/accounts/sso/identities.py": ["sso.Identity.sealed_refresh_token"],
}
_KEYED = re.compile(r"\.encrypt(?:_at_time)?\(|salted_hmac\(|signing\.dumps\(|Signer\(|settings\.SECRET_KEY")


def test_every_call_that_uses_the_keys_has_a_registered_destination() -> None:
    files = (file for package in ("brokers", "dashboard") for file in (ROOT / package).rglob("*.py"))
    calls = {str(file.relative_to(ROOT)): len(found) for file in files if (found := _KEYED.findall(file.read_text()))}
    assert calls == {name: len(places) for name, places in DESTINATIONS.items()}
    assert {place for places in DESTINATIONS.values() for place in places if place} == REGISTERED


def test_every_sealed_column_is_registered_or_uses_a_registered_data_key() -> None:
    columns = {str(field) for model in apps.get_models() for field in model._meta.fields if "sealed" in field.name}
    assert columns - REGISTERED == {
        "letters.ArchiveSegment.sealed",
        "letters.ScanChunk.sealed",
        "letters.ScanGroup.sealed",
    }


@pytest.mark.usefixtures("database")
def test_the_registry_finds_every_stored_fernet_token() -> None:
    store_secrets()
    write_stored_messages(Broker.objects.get())
    found = [list(field.iter_ciphertexts("default")) for field in ENCRYPTED_FIELDS]
    assert all(found), "add the new field to write_encrypted_values"
    stored = re.findall(r"gAAAAA[\w=-]{90,}", repr(dump_database()))
    assert sorted(stored) == sorted(token.decode() for values in found for _, token in values)
