"""API endpoints for the limits and usage of the archive and the undo copies."""

from typing import Annotated

from django.http import HttpRequest
from ninja import Router, Schema
from pydantic import Field

from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.api import CONFIRMATION_FIELDS, Confirmable, PreviewOut
from dashboard.core.api.quantities import accept_text
from dashboard.messages.actions import storage as acting
from dashboard.messages.api.message_schemas import Previewed
from dashboard.messages.queries.storage import load_storage_status

router = Router(tags=["dead letters"])

_Limit = Annotated[int, Field(ge=acting.MIN_LIMIT_BYTES, le=acting.MAX_LIMIT_BYTES), accept_text("bytes")]
_Days = Annotated[int, Field(ge=1, le=acting.MAX_RETENTION_DAYS), accept_text("days")]
_RETENTION = "How long archived messages are kept. Null keeps them until a user removes them."
_UNDO = "Whether replays and deletions keep undo copies."


class MessageStorageChange(Confirmable):
    """The settings to change. Omitted fields keep their values."""

    archive_limit_bytes: _Limit = Field(default_factory=int, description="The archive's size limit.")
    retention_days: _Days | None = Field(None, description=_RETENTION)
    undo_enabled: bool = Field(default_factory=bool, description=_UNDO)
    undo_limit_bytes: _Limit = Field(default_factory=int, description="The size limit for undo copies.")


class MessageStorageUsage(Schema):
    """The usage of the archive, including its safety copies, or of the undo copies."""

    messages: int
    used_bytes: int
    free_bytes: int = Field(description="The space left within the size limit and on the disk.")


class MessageStorage(Schema):
    """The settings and usage of the archive and the undo copies."""

    archive_limit_bytes: int
    retention_days: int | None = Field(description=_RETENTION)
    undo_enabled: bool = Field(description=_UNDO)
    undo_limit_bytes: int
    archive: MessageStorageUsage
    undo: MessageStorageUsage
    expired_messages: int = Field(description="How many archived messages the retention or a TTL has deleted so far.")
    unreadable_messages: int = Field(
        description="Stored messages that are damaged, or whose key is not in the key list."
    )


@router.get(
    "/message-storage", operation_id="get_message_storage", response=MessageStorage, summary="Get message storage"
)
def get_storage(request: HttpRequest) -> MessageStorage:
    """Return the limits and usage. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    return _serialize_storage()


@router.patch(
    "/message-storage",
    operation_id="change_message_storage",
    response=MessageStorage | Previewed,
    summary="Change message storage",
)
def change_storage(request: HttpRequest, body: MessageStorageChange) -> MessageStorage | Previewed:
    """Change the limits. Requires the administrator role on all brokers.

    A shorter retention that deletes messages requires `expected_messages` or `confirmation`.
    """
    actor = get_api_actor(request)
    changes = body.model_dump(exclude_unset=True, exclude=set(CONFIRMATION_FIELDS))
    if "undo_enabled" in changes:
        changes["is_undo_enabled"] = changes.pop("undo_enabled")
    if body.dry_run:
        return Previewed(preview=PreviewOut.from_preview(actor, acting.preview_storage_change(actor, changes)))
    acting.change_storage_settings(actor, changes, body.to_consent())
    return _serialize_storage()


def _serialize_storage() -> MessageStorage:
    status = load_storage_status()
    return MessageStorage(
        archive_limit_bytes=status.archive.limit_bytes,
        retention_days=status.settings.retention_days,
        undo_enabled=status.settings.is_undo_enabled,
        undo_limit_bytes=status.undo.limit_bytes,
        archive=MessageStorageUsage.from_orm(status.archive),
        undo=MessageStorageUsage.from_orm(status.undo),
        expired_messages=status.settings.expired_count,
        unreadable_messages=status.unreadable + status.damaged,
    )
