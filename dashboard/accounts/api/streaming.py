"""Streams large responses, limiting how many streams can be open and how long each can run.

A stream stops early if the client disconnects or the user's permissions change. Each chunk is produced only after the
previous one has been sent, so a slow client doesn't cause chunks to pile up in memory.
"""

import threading
import weakref
from collections import Counter
from collections.abc import AsyncIterator, Callable, Generator, Iterator

from asgiref.sync import sync_to_async
from django.core.exceptions import RequestAborted
from django.core.handlers.asgi import ASGIRequest
from django.http import HttpRequest, StreamingHttpResponse

from brokers.core import clock
from dashboard.accounts.api.auth import CommandRequest, Person, get_api_rights
from dashboard.accounts.models import User
from dashboard.accounts.rights import NOBODY, Rights, get_rights_epoch, load_rights
from dashboard.accounts.sessions import get_session_user
from dashboard.core.api.errors import ProblemError
from dashboard.core.csv_format import format_csv_line

# Concurrent streams per web process. Each one uses a thread and much of a CPU core.
MOST_AT_ONCE = 4
MOST_A_PERSON = 2
LONGEST_S = 900.0
_RELOAD_EVERY_S = 1.0

_running: Counter[int] = Counter()
_lock = threading.Lock()


class _Stream(StreamingHttpResponse):
    on_close: Callable[[], object] | None = None

    def close(self) -> None:
        if self.on_close:
            self.on_close()
        super().close()


def encode_csv_error(detail: str) -> bytes:
    return format_csv_line([f"error: {detail}"]).encode()


def build_download_response(
    request: HttpRequest,
    rights: Rights,
    pieces: Iterator[bytes],
    content_type: str,
    file_name: str,
    *,
    encode_error: Callable[[str], bytes] = encode_csv_error,
) -> StreamingHttpResponse:
    """Return a response that streams a file. Raises ProblemError (429) if too many streams are open.

    If the reader's permissions change, the file ends with a line from `encode_error`, and the transfer is aborted.
    """
    release = _register_active_download(rights.user_id or 0)
    try:
        answer = build_streaming_response(
            request, _stop_without_access(request, rights, pieces, encode_error), content_type
        )
    except BaseException:
        release()
        raise
    answer.headers["Content-Disposition"] = f'attachment; filename="{file_name}"'
    # Release the slot whether the response is sent, interrupted or never started.
    answer.on_close = weakref.finalize(answer, release)
    return answer


def build_streaming_response(request: HttpRequest, pieces: Iterator[bytes], content_type: str) -> _Stream:
    content = _iterate_in_thread(pieces) if isinstance(request, ASGIRequest) else pieces
    # Tell nginx not to buffer the response.
    headers = {"X-Accel-Buffering": "no"}
    return _Stream(content, content_type=f"{content_type}; charset=utf-8", headers=headers)


def _stop_without_access(
    request: HttpRequest, rights: Rights, pieces: Iterator[bytes], encode_error: Callable[[str], bytes]
) -> Iterator[bytes]:
    """Yield the pieces until the time is up or the reader's permissions change. A check costs one cheap query."""
    epoch = None
    reload_at = 0.0
    ends_at = clock.monotonic() + LONGEST_S
    try:
        for piece in pieces:
            detail = ""
            latest_epoch = get_rights_epoch()
            # A token or session can also expire, which doesn't change the epoch.
            if latest_epoch != epoch or clock.monotonic() >= reload_at:
                epoch = latest_epoch
                reload_at = clock.monotonic() + _RELOAD_EVERY_S
                if reload_rights(request) != rights:
                    detail = "Your permissions changed during the request. Try again."
            if clock.monotonic() > ends_at:
                detail = f"The request took longer than {LONGEST_S / 60:.0f} minutes. Export less at a time."
            if detail:
                yield encode_error(detail)
                raise BrokenOffError(detail)
            yield piece
    finally:
        _close(pieces)


def _close(pieces: Iterator[bytes]) -> None:
    if isinstance(pieces, Generator):
        pieces.close()


def reload_rights(request: HttpRequest) -> Rights:
    """Return the permissions that the request's token or session grants now."""
    if isinstance(request, CommandRequest):
        return get_api_rights(request)
    try:
        has_token = "Authorization" in request.headers
        user = Person()(request) if has_token else get_session_user(request.session.session_key)
    except ProblemError:
        return NOBODY
    return load_rights(user) if isinstance(user, User) else NOBODY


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

    def unregister_download() -> None:
        with _lock:
            _running[user_id] -= 1

    return unregister_download


async def _iterate_in_thread(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Iterate over `pieces` in the request's worker thread, so that the event loop isn't blocked."""
    step = sync_to_async(lambda: next(pieces, None))
    try:
        while (piece := await step()) is not None:
            yield piece
    except BrokenOffError:
        # This is the only way to make Django abort a response, so that the client sees that it is incomplete.
        raise RequestAborted from None
    finally:
        await sync_to_async(_close)(pieces)


class BrokenOffError(Exception):
    """Raised to abort a streamed export after an error message has been sent to the client."""
