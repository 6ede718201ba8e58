"""The API endpoint that searches all scanned and archived messages."""

from typing import Any, Literal

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.messages.index.store import retry_if_rescanned
from dashboard.accounts.api.auth import get_api_actor
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.accounts.guards import get_broker_or_404
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.core.api.schemas import Moment, Page, PageQuery, Text, build_json_response, build_page, format_timestamp
from dashboard.messages.actions.erase_message import MessageErasure
from dashboard.messages.actions.message_search import search_messages
from dashboard.messages.api.message_schemas import Deleted, Previewed
from dashboard.messages.lists.unscanned_queues import Gap, QueueCoverage, measure_coverage
from dashboard.messages.queries.search import SearchResult
from dashboard.messages.queries.selected import MAX_SEARCH
from dashboard.messages.queries.visible_scans import ScanScope

router = Router(tags=["dead letters"])


class MessageSearchQuery(PageQuery):
    """A search and its scope."""

    q: Text = Field(
        max_length=MAX_SEARCH, pattern=r"\S", description="Text, IDs and `field:value` terms. Ignores case."
    )
    broker: BrokerId | None = Field(None, description="A broker's ID or name.")
    vhost: Text = Field("", description="Exact vhost name.")
    queue: Text = Field("", description="Exact name of the dead-letter queue.")


class MessageStoryEvent(Schema):
    """Something that happened to a message."""

    kind: Literal["failed", "failed_again", "replayed", "archived", "deleted", "put_back", "gone"]
    at: Moment | None
    by: str
    text: str = Field(description="A failure's exception, or the result of the whole replay.")
    replay_id: int | None


class FoundMessage(Schema):
    """A message that matches a search. Sensitive values are masked."""

    broker_id: int
    vhost: str
    queue: str
    state: Literal["queued", "archived", "replayed", "deleted", "put_back", "gone"] = Field(
        description="`gone`: the message left its queue without Warren, or its queue was deleted."
    )
    scan_id: int
    digest: str = Field(description="Identifies the message in replay filters.")
    group: str
    message_id: str
    preview: str = Field(description="A few of the body's fields.")
    story: list[MessageStoryEvent] = Field(description="Oldest first.")
    copies: list[Literal["undo", "safety", "edit"]] = Field(description="The other copies that Warren keeps.")


class UnsearchedMessages(Schema):
    """Messages in a queue or its archive that a search didn't cover."""

    broker_id: int
    vhost: str
    queue: str
    archived: bool
    messages: int | None = Field(description="As of the last poll. Null if unknown.")
    reason: Gap
    detail: str


class MessageSearch(Page[FoundMessage]):
    """One page of search results."""

    searched: int = Field(description="How many queued and archived messages were searched.")
    searched_in_part: int = Field(description="How many of them were too large to be searched completely.")
    oldest_scan_at: Moment | None = Field(description="Messages that arrived after this time may be missing.")
    not_searched: list[UnsearchedMessages]


class ResultErasure(Confirmable):
    """A search result to erase."""

    vhost: Text
    queue: Text
    digest: Text
    last_copies: list[int] | None = Field(
        None,
        description="Required if the archive has matching messages: the IDs of those to erase. The others stay.",
    )


@router.get(
    "/messages/search", operation_id="search_messages", response=MessageSearch, summary="Search failed messages"
)
def search_failed_messages(request: HttpRequest, query: Query[MessageSearchQuery]) -> HttpResponse:
    """Search the stored messages that you may peek at, newest failure first. No queue is read."""
    return build_json_response(_build_results(request, query))


@router.post(
    "/brokers/{id:broker_id}/messages/erase",
    operation_id="erase_message",
    response=Deleted | Previewed,
    summary="Erase a search result",
)
def erase_message(request: HttpRequest, broker_id: int, body: ResultErasure) -> Deleted | Previewed:
    """Erase all stored copies of a message that has left its queue, including those of its other attempts.

    Requires the permissions to peek and purge, and either `expected_messages` or `confirmation`.
    """
    actor = get_api_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    erasure = MessageErasure(actor, broker, body.vhost, body.queue, body.digest, body.last_copies)
    if body.dry_run:
        return Previewed(preview=PreviewOut.from_preview(actor, erasure.preview()))
    return Deleted(deleted=erasure.run(body.to_consent()))


@retry_if_rescanned
def _build_results(request: HttpRequest, query: MessageSearchQuery) -> dict[str, Any]:
    actor = get_api_actor(request)
    search, visible = search_messages(actor, ScanScope(query.broker, query.vhost, query.queue), query.q.strip())
    coverage = measure_coverage(actor.rights, visible, is_search=True)
    oldest = coverage.oldest_scan_time
    return build_page(request, query, list(map(_serialize_result, search[query.page_slice])), len(search)) | {
        "searched": coverage.scanned,
        "searched_in_part": search.cut_count,
        "oldest_scan_at": format_timestamp(round(oldest.timestamp() * 1000) if oldest else None),
        "not_searched": list(map(_serialize_gap, coverage.gaps)),
    }


def _serialize_result(result: SearchResult) -> dict[str, Any]:
    return {
        "broker_id": result.scan.broker_id,
        "vhost": result.scan.vhost,
        "queue": result.scan.queue,
        "state": result.state,
        "scan_id": result.scan.revision,
        "digest": result.digest,
        "group": result.group_key,
        "message_id": result.message_id,
        "preview": result.preview,
        "story": [
            {
                "kind": one.kind,
                "at": format_timestamp(one.at_ms),
                "by": one.by_whom,
                "text": one.text,
                "replay_id": one.job_id,
            }
            for one in result.story
        ],
        "copies": [copy.kind for copy in result.copies],
    }


def _serialize_gap(queue: QueueCoverage) -> dict[str, Any]:
    return {
        "broker_id": queue.broker.id,
        "vhost": queue.vhost,
        "queue": queue.name,
        "archived": queue.is_archive,
        "messages": queue.missing or None,
        "reason": queue.gap,
        "detail": queue.reason,
    }
