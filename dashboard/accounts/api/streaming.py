"""Streams large responses, limiting how many streams can be open and how long each can run.

A stream stops early if the client disconnects or the user's permissions change. Each chunk is produced only after the
previous one has been sent, so a slow client doesn't cause chunks to pile up in memory.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator

from asgiref.sync import sync_to_async
from django.core.handlers.asgi import ASGIRequest
from django.http import HttpRequest, StreamingHttpResponse

from brokers.core import clock
from dashboard.accounts.api.auth import Person
from dashboard.accounts.rights import NOBODY, Rights, get_rights_epoch, load_rights
from dashboard.accounts.sessions import get_session_user
from dashboard.core.api.errors import ProblemError

# Concurrent streams per web process. Each one uses a thread and much of a CPU core.
MOST_AT_ONCE = 4
MOST_A_PERSON = 2
LONGEST_S = 900.0

_running: Counter[int] = Counter()
_lock = threading.Lock()


def build_download_response(
    request: HttpRequest, rights: Rights, pieces: Iterator[bytes], content_type: str, file_name: str
) -> StreamingHttpResponse:
    """Return a response that streams a file. Raises ProblemError (429) if too many streams are open."""
    release = _register_active_download(rights.user_id or 0)
    try:
        answer = build_streaming_response(request, pieces, content_type)
    except BaseException:
        release()
        raise
    answer.headers["Content-Disposition"] = f'attachment; filename="{file_name}"'
    # Release the slot whether the response is sent, interrupted or never started.
    weakref.finalize(answer, release)
    answer._resource_closers.append(release)  # type: ignore[attr-defined] # noqa: SLF001 - Django's own way
    return answer


def build_streaming_response(request: HttpRequest, pieces: Iterator[bytes], content_type: str) -> StreamingHttpResponse:
    content = _iterate_in_thread(pieces) if isinstance(request, ASGIRequest) else pieces
    # Tell nginx not to buffer the response.
    headers = {"X-Accel-Buffering": "no"}
    return StreamingHttpResponse(content, content_type=f"{content_type}; charset=utf-8", headers=headers)


def build_abort_checker(
    request: HttpRequest, rights: Rights, *, remedy: str = "Use a shorter time range or a larger step."
) -> Callable[[], str]:
    """Return a function that checks whether a streaming response must be aborted.

    The function returns an error message if the stream has run too long or the user's permissions have changed, and ""
    otherwise. A check normally costs one cheap query.
    """
    epoch = get_rights_epoch()
    ends = clock.monotonic() + LONGEST_S

    def get_abort_reason() -> str:
        nonlocal epoch
        if clock.monotonic() > ends:
            return f"The request took longer than {LONGEST_S / 60:.0f} minutes. {remedy}"
        now = get_rights_epoch()
        if now != epoch:
            epoch = now
            if reload_rights(request) != rights:
                return "Your permissions changed during the request. Try again."
        return ""

    return get_abort_reason


def reload_rights(request: HttpRequest) -> Rights:
    """Return the permissions that the request's token or session grants now."""
    try:
        has_token = "Authorization" in request.headers
        user = Person()(request) if has_token else get_session_user(request.session.session_key)
    except ProblemError:
        return NOBODY
    return NOBODY if user is None else load_rights(user)


def _register_active_download(user_id: int) -> Callable[[], None]:
    with _lock:
        if _running[user_id] >= MOST_A_PERSON or _running.total() >= MOST_AT_ONCE:
            whose = f"{MOST_A_PERSON} per user" if _running[user_id] >= MOST_A_PERSON else f"{MOST_AT_ONCE} in total"
            raise ProblemError(
                429,
                f"Too many concurrent streams (limit: {whose}). Wait for one to finish.",
                headers={"Retry-After": "5"},
            )
        _running[user_id] += 1
    once = [user_id]

    def unregister_download() -> None:
        with _lock:
            if once:
                _running[once.pop()] -= 1

    return unregister_download


async def _iterate_in_thread(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Iterate over `pieces` in the request's worker thread, so that the event loop isn't blocked."""
    step = sync_to_async(lambda: next(pieces, None))
    try:
        while (piece := await step()) is not None:
            yield piece
    except BrokenOffError:
        # This is the only way to make Django abort a response, so that the client sees that it is incomplete.
        raise asyncio.CancelledError from None
    finally:
        close = getattr(pieces, "close", None)
        if close is not None:
            await sync_to_async(close)()


class BrokenOffError(Exception):
    """Raised to abort a streamed export after an error message has been sent to the client."""
