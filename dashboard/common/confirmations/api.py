"""Schemas for previewing and confirming API calls that can delete messages."""

from typing import Annotated, Final, Self

from ninja import Schema
from pydantic import Field

from dashboard.accounts.audit import Actor
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent, issue_confirmation_token
from dashboard.common.confirmations.preview import Preview
from dashboard.core.api.quantities import accept_text
from dashboard.core.api.schemas import StrictSchema


class Confirmable(StrictSchema):
    """Base class for requests that can delete messages. It adds the dry-run and confirmation fields."""

    dry_run: bool = Field(default=False, description="Change nothing, and return a `preview` instead.")
    expected_messages: Annotated[int | None, accept_text()] = Field(
        default=None,
        ge=0,
        description=(
            "The maximum number of messages to delete. If the call would delete more, or an unknown number, it "
            "changes nothing and returns 409. A call that would delete messages as a side effect, or remove a "
            "dead-letter route, needs this or `confirmation`."
        ),
    )
    confirmation: str = Field(
        default_factory=str,
        min_length=1,
        max_length=100,
        description="The token from a dry run of the same request. It works once, within an hour, "
        "and limits the call to the counts of that preview.",
    )

    def to_consent(self) -> Consent:
        return Consent(self.confirmation, expected_messages=self.expected_messages)


CONFIRMATION_FIELDS: Final = frozenset(Confirmable.model_fields)


def describe_required_confirmation(error: ConfirmationRequiredError) -> str:
    """Return what an API call would have destroyed, and how to confirm it."""
    how = "send the request with `dry_run`, and then with the `confirmation` that the dry run returns."
    if count := error.preview.lost_message_count:
        how = f"set `expected_messages` to {count}. Or {how}"
    return error.describe(f"To proceed, {how}")


class LossOut(Schema):
    """The messages that a call would delete from one queue or archive."""

    vhost: str = Field(description="The vhost.")
    kind: str = Field(description="What holds the messages, such as `queue`, or `dead-letter route`.")
    name: str = Field(description="The object's name.")
    messages: int | None = Field(description="The maximum number of messages that would be deleted. Null if unknown.")
    consumers: int | None = Field(description="The number of consumers that would be canceled. Null if unknown.")
    detail: str = Field(description="An explanation of the numbers.")


class PreviewOut(Schema):
    """A preview of the messages that a call would delete, based on live message counts."""

    broker: str = Field(description="The broker's name.")
    summary: str = Field(description="A summary of the total.")
    messages: int | None = Field(description="The maximum number of messages that would be deleted. Null if unknown.")
    losses: list[LossOut] = Field(description="The counts for each queue.")
    owners: list[str] = Field(description="The teams that own the queues.")
    notes: list[str] = Field(description="Other effects.")
    undo: str = Field(description="What can be undone afterward.")
    confirmation: str = Field(description="Send this token as `confirmation` to delete no more than is listed here.")

    @classmethod
    def from_preview(cls, actor: Actor, preview: Preview) -> Self:
        """Serialize a preview and issue a new confirmation token for it."""
        return cls(
            broker=preview.broker_names,
            summary=preview.summary,
            messages=preview.lost_message_count,
            losses=[LossOut.from_orm(loss) for loss in preview.losses],
            owners=preview.owners,
            notes=[note for note in (*preview.notes, *preview.leftovers, preview.warning) if note],
            undo=preview.undo,
            confirmation=issue_confirmation_token(actor, preview),
        )
