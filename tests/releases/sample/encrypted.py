"""A value in each encrypted store."""

from typing import Any

import msgspec
from allauth.mfa.adapter import get_adapter
from allauth.mfa.models import Authenticator
from allauth.mfa.recovery_codes.internal.auth import RecoveryCodes
from allauth.mfa.totp.internal.auth import TOTP

from brokers.alerts.models import Channel
from brokers.core import clock
from brokers.jobs import uploads
from brokers.jobs.models import Job, JobState
from brokers.messages.index import store
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.ledger.attachment import Attachment, save_attachment
from brokers.messages.ledger.spec import Edit, ReplaySpec, serialize_replay_spec
from brokers.messages.models import Reason, Scan
from brokers.messages.store.segments import get_segments, read_segment, write_segments
from brokers.messages.store.storage import insert_messages
from brokers.notifications.channels.services import create_channel, decrypt_settings
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.credentials import decrypt_secrets, get_fernet
from brokers.registry.models import Broker
from brokers.topology.definition_backups import decrypt_backup, save_backup
from brokers.topology.definition_uploads import load_upload, store_upload
from brokers.topology.models import DefinitionsCopy, DefinitionsUpload
from dashboard.accounts.models import AuditEntry, AuditStep, User
from dashboard.accounts.sso.identities import encrypt_refresh_token
from dashboard.accounts.sso.models import Identity
from dashboard.accounts.undo_log import UndoStep, decrypt_undo_steps, encrypt_undo_steps
from tests.support.messages.scans import store_peek

_DEFINITIONS = {"queues": [{"vhost": "/", "name": "orders", "durable": True, "auto_delete": False, "arguments": {}}]}


def write_encrypted_values(broker: Broker, user: User, entry: AuditEntry) -> None:
    create_channel(f"hook-{broker.id}", "webhook", {"url": "https://hooks.example/fake", "signing_secret": "fake"})
    save_backup(broker, _DEFINITIONS)
    store_upload(broker, user.username, _DEFINITIONS, lifetime_ms=1000 * 365 * clock.DAY_MS)
    with uploads.store_upload([b"part"]):
        pass
    undo = [UndoStep(Step("queue.declare", {"vhost": "/", "name": "orders"}, {"durable": True}))]
    AuditStep.objects.create(entry=entry, position=0, subject="orders", sealed_undo=encrypt_undo_steps(undo))
    TOTP.activate(user, "FAKE" * 8)
    RecoveryCodes.activate(user)
    Identity.objects.create(
        user=user,
        issuer="https://sso.example",
        subject=user.username,
        sealed_refresh_token=encrypt_refresh_token("fake-refresh-token"),
        confirmed_at=clock.now(),
        checked_at=clock.now(),
    )
    scan = store.create_scan(broker, "/", "orders.dlq", user.username)
    store_peek(scan, RawMessage(b"shop", b"orders", body=b"\x00\xffbody"))


def write_stored_messages(broker: Broker) -> None:
    """Store an archived message, an undo copy and an edited message."""
    message = Delivery(1, False, b"shop", b"orders", b"\0\0", b"\x00\xffbody")
    insert_messages(broker, "/", "orders.dlq", [message], "ann")
    job = Job.objects.create(
        kind="replay",
        broker=broker,
        params=serialize_replay_spec(ReplaySpec("/", "orders.dlq")),
        state=JobState.DONE,
        created_ms=clock.now_ms(),
    )
    write_segments(broker.pk, "/", "orders.dlq", Reason.UNDO, [message], job_id=job.pk, expires_ms=2**50)
    save_attachment(job, Attachment(edit=Edit(b"\0\0", b"edited")))


def read_encrypted_values() -> dict[str, dict[int, Any]]:
    """Return the decrypted values, by store and primary key."""
    readers = {
        "brokers": (Broker, lambda row: decrypt_secrets(row).password),
        "channels": (Channel, decrypt_settings),
        "definition_backups": (DefinitionsCopy, decrypt_backup),
        "definition_uploads": (DefinitionsUpload, lambda row: load_upload(row.broker, row.owner, row.token)),
        "undo_steps": (AuditStep, decrypt_undo_steps),
        "second_factors": (Authenticator, _read_second_factor),
        "refresh_tokens": (Identity, lambda row: get_fernet().decrypt(bytes(row.sealed_refresh_token)).decode()),
        "scans": (Scan, _read_scan),
    }
    values = {name: {row.pk: read(row) for row in model.objects.all()} for name, (model, read) in readers.items()}
    kept = get_segments(Reason.ARCHIVED, Reason.UNDO).values_list("pk", flat=True)
    edits = {row.job_id: read_segment(row.pk)[0] for row in get_segments(Reason.EDIT)}
    return values | {
        "stored_messages": {pk: read_segment(pk) for pk in kept},
        "edits": {
            pk: msgspec.msgpack.encode(Attachment(edit=Edit(one.properties, one.body))) for pk, one in edits.items()
        },
    }


def _read_scan(row: Scan) -> list[tuple[object, ...]]:
    return [(one.position, one.digest, one.raw, one.size, one.delivery_count) for one in iter_scanned_messages(row)]


def _read_second_factor(row: Authenticator) -> str | list[str]:
    if row.type == Authenticator.Type.TOTP:
        return get_adapter().decrypt(row.data["secret"])
    return row.wrap().get_unused_codes()
