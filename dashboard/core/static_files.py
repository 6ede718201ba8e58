"""Selects the static files to serve, and gives them hashed names so that browsers can cache them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any

from django.contrib.staticfiles.finders import AppDirectoriesFinder, FileSystemFinder
from django.core.files.storage import Storage
from django.core.handlers.asgi import ASGIRequest
from django.http import FileResponse, HttpRequest
from whitenoise.middleware import WhiteNoiseMiddleware
from whitenoise.storage import CompressedManifestStaticFilesStorage

HTMX = "django_htmx/htmx-2.min.js"


class NarrowFileSystemFinder(FileSystemFinder):
    """A static file finder that skips all of the plotly package's files except plotly.min.js."""

    def list(self, ignore_patterns: Iterable[str] | None) -> Iterable[Any]:
        path: str
        storage: Storage
        for path, storage in super().list(ignore_patterns):
            if getattr(storage, "prefix", None) != "plotly" or path == "plotly.min.js":
                yield path, storage


class NarrowAppDirectoriesFinder(AppDirectoriesFinder):
    """A static file finder that skips all builds of django_htmx except the one that Warren uses."""

    def list(self, ignore_patterns: Iterable[str] | None) -> Iterable[Any]:
        path: str
        for path, storage in super().list(ignore_patterns):
            if not path.startswith("django_htmx/") or path == HTMX:
                yield path, storage


class StaticFilesMiddleware(WhiteNoiseMiddleware):  # type: ignore[misc]
    """WhiteNoise with asynchronous streaming, because Django warns about synchronous iterators under ASGI."""

    @staticmethod
    def serve(static_file: Any, request: HttpRequest) -> FileResponse:
        """Return the file, the requested range of it, or a 304 response."""
        response: FileResponse = WhiteNoiseMiddleware.serve(static_file, request)
        make_streaming_response_async(request, response)
        return response


def make_streaming_response_async(request: HttpRequest, response: FileResponse) -> None:
    """Make a streaming response asynchronous under ASGI, where Django warns about synchronous iterators."""
    pieces = response.streaming_content
    if isinstance(request, ASGIRequest) and isinstance(pieces, Iterable):
        response.streaming_content = _iterate_async(pieces)


async def _iterate_async(content: Iterable[bytes]) -> AsyncIterator[bytes]:
    for piece in content:
        yield piece


class HashedStorage(CompressedManifestStaticFilesStorage):  # type: ignore[misc] # whitenoise has no types
    """Compresses static files and adds a content hash to their names.

    Import statements in Warren's own JavaScript are rewritten to use the hashed names. Imports in third-party libraries
    are not rewritten, because scanning those files is slow.
    """

    # Each level of imports can take one pass.
    max_post_process_passes = 20
    support_js_module_import_aggregation = True
    _js_module_import_aggregation_patterns = (
        "js/*.js",
        CompressedManifestStaticFilesStorage._js_module_import_aggregation_patterns[1],  # noqa: SLF001
    )

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._urls: dict[str, str] = {}

    def url(self, name: str, force: bool = False) -> str:
        """A page links to dozens of files, and Django parses each URL several times."""
        hashed_name = self.hashed_files.get(name)
        if hashed_name is None or force:
            return str(super().url(name, force))
        if hashed_name not in self._urls:
            self._urls[hashed_name] = super().url(name)
        return self._urls[hashed_name]
