"""`/tokens`: the person's own API tokens, so that a script can say in time that its token ends."""

from __future__ import annotations

import datetime as dt
from typing import Any

from django.db.models import Q
from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from dashboard.accounts.models import ApiToken, User
from dashboard.api.auth import rights
from dashboard.api.shapes import Moment, Page, PageQuery, moment, paged, refuse_unknown

router = Router(tags=["tokens"])


class Token(Schema):
    """An API token. The secret itself is never stored.

    `role` is the token's maximum role. `broker_id` limits the token to one broker, and is null for all brokers.
    """

    id: int
    name: str
    begins: str = Field(description="The first characters of the token.")
    created_at: Moment
    last_used_at: Moment | None = Field(description="Accurate to the minute.")
    expires_at: Moment | None = Field(description="Null if the token does not expire.")
    role: str
    broker_id: int | None
    assistants_act: bool = Field(description="Whether AI assistants can replay and purge messages with this token.")
    current: bool = Field(description="Whether this request used this token.")


@router.get("/tokens", response=Page[Token], summary="List your API tokens")
def list_tokens(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List your own tokens, newest first. Create and revoke tokens on your account page.

    A token that is limited to one broker doesn't list the tokens for other brokers.
    """
    refuse_unknown(request, PageQuery)
    user = request.user
    assert isinstance(user, User)  # noqa: S101 - the API lets nobody else through
    only_broker_id = rights(request).only_broker_id
    owned = ApiToken.objects.filter(user=user).order_by("-pk")
    rows = list(owned if only_broker_id is None else owned.filter(Q(broker_id=only_broker_id) | Q(broker=None)))
    own = user.token.pk if user.token else None
    return paged(request, query, [_token(row, own) for row in rows[query.span]], len(rows))


def _token(row: ApiToken, own: int | None) -> Token:
    return Token(
        id=row.pk,
        name=row.name,
        begins=row.prefix,
        created_at=_moment(row.created_at),
        last_used_at=_moment(row.last_used_at),
        expires_at=_moment(row.expires_at),
        role=row.role,
        broker_id=row.broker_id,
        assistants_act=row.assistants_act,
        current=row.pk == own,
    )


def _moment(at: dt.datetime | None) -> Any:
    return moment(at.timestamp() * 1000 if at else None)
