"""The request fields and the dry-run response of every API call that can destroy messages."""

from __future__ import annotations

from typing import Final, Self

from ninja import Schema
from pydantic import Field

from dashboard.accounts.audit import Actor
from dashboard.api.shapes import StrictSchema
from dashboard.confirmations.contract import Consent, issue_token
from dashboard.confirmations.preview import Preview


class Confirmable(StrictSchema):
    """A request that can be previewed and limited to a count."""

    dry_run: bool = Field(default=False, description="Change nothing, and return a `preview` instead.")
    expected_messages: int | None = Field(
        default=None,
        ge=0,
        description=(
            "The maximum number of messages to delete. If the call would delete more, or an unknown number, it "
            "changes nothing and returns 409."
        ),
    )
    confirmation: str = Field(
        default_factory=str,
        min_length=1,
        max_length=100,
        description="The token from a dry run of the same request. It works once, within an hour, "
        "and limits the call to the counts of that preview.",
    )

    def consent(self, *, required: bool = False) -> Consent:
        """Return what the caller agreed to. With `required`, deleting messages needs a count or a token."""
        return Consent(self.confirmation, expected_messages=self.expected_messages, unchecked=not required)


CONFIRMATION_FIELDS: Final = frozenset(Confirmable.model_fields)


class LossOut(Schema):
    """Messages that a call would delete in one place."""

    vhost: str = Field(description="The vhost.")
    kind: str = Field(description="What holds the messages, such as `queue`.")
    name: str = Field(description="The object's name.")
    messages: int | None = Field(description="The maximum number of messages that would be deleted. Null if unknown.")
    consumers: int | None = Field(description="The number of consumers that would be canceled. Null if unknown.")
    detail: str = Field(description="An explanation of the numbers.")


class PreviewOut(Schema):
    """What a call would delete, counted live."""

    broker: str = Field(description="The broker's name.")
    summary: str = Field(description="A summary of the total.")
    messages: int | None = Field(description="The maximum number of messages that would be deleted. Null if unknown.")
    losses: list[LossOut] = Field(description="The counts for each queue.")
    notes: list[str] = Field(description="Other effects.")
    undo: str = Field(description="What can be undone afterward.")
    confirmation: str = Field(description="Send this token as `confirmation` to delete no more than is listed here.")

    @classmethod
    def of(cls, actor: Actor, preview: Preview) -> Self:
        """Return the response for a preview, with a new token."""
        return cls(
            broker=preview.broker_names,
            summary=preview.summary,
            messages=preview.messages,
            losses=[LossOut.from_orm(loss) for loss in preview.losses],
            notes=list(preview.notes),
            undo=preview.undo,
            confirmation=issue_token(actor, preview),
        )
