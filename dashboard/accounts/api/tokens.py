"""The API endpoint that lists a user's own tokens, so that scripts can warn before one expires."""

import datetime as dt
from typing import Any

from django.db.models import Q
from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.models import ApiToken, User
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, build_page, format_timestamp

router = Router(tags=["tokens"])


class Token(Schema):
    """The details of an API token, without its secret, which Warren doesn't store.

    `role` is the highest role that the token can act with. If `broker_id` is set, the token works only for that broker.
    """

    id: int
    name: str
    begins: str = Field(description="The first characters of the token.")
    created_at: Moment
    last_used_at: Moment | None = Field(description="Accurate to the minute.")
    expires_at: Moment | None = Field(description="Null if the token does not expire.")
    role: str
    broker_id: int | None
    team_id: int | None = Field(description="The team to whose queues the token is limited.")
    assistants_act: bool = Field(description="Whether AI assistants can replay and purge messages with this token.")
    allow_message_loss: bool = Field(description="Whether gateway requests can destroy messages as a side effect.")
    current: bool = Field(description="Whether this request used this token.")


@router.get("/tokens", operation_id="list_tokens", response=Page[Token], summary="List your API tokens")
def list_tokens(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List your own API tokens, newest first.

    If you authenticate with a token that is limited to one broker, tokens that are limited to other brokers are
    omitted. To create or revoke a token, use your account page.
    """
    user = request.user
    if not isinstance(user, User):
        raise ProblemError(403, "A local command has no tokens of its own. Use `warren token list`.")
    only_broker_id = get_api_rights(request).only_broker_id
    owned = ApiToken.objects.filter(user=user).order_by("-pk")
    rows = list(owned if only_broker_id is None else owned.filter(Q(broker_id=only_broker_id) | Q(broker=None)))
    return build_page(request, query, [serialize_token(request, row) for row in rows[query.page_slice]], len(rows))


def serialize_token(request: HttpRequest, row: ApiToken) -> Token:
    return Token(
        id=row.pk,
        name=row.name,
        begins=row.prefix,
        created_at=_format_datetime(row.created_at),
        last_used_at=_format_datetime(row.last_used_at),
        expires_at=_format_datetime(row.expires_at),
        role=row.role,
        broker_id=row.broker_id,
        team_id=row.team_id,
        assistants_act=row.assistants_act,
        allow_message_loss=row.allow_message_loss,
        current=row == getattr(request.user, "token", None),
    )


def _format_datetime(at: dt.datetime | None) -> Any:
    return format_timestamp(at.timestamp() * 1000 if at else None)
