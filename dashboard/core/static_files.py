"""Selects the static files to serve, and gives them hashed names so that browsers can cache them."""

from collections.abc import AsyncIterator, Iterable
from typing import Any

from django.contrib.staticfiles.finders import FileSystemFinder
from django.core.files.storage import Storage
from django.core.handlers.asgi import ASGIRequest
from django.http import FileResponse, HttpRequest
from django.http.response import HttpResponseBase
from whitenoise.middleware import WhiteNoiseMiddleware
from whitenoise.storage import CompressedManifestStaticFilesStorage

_IMPORT = r'(?P<matched>(?P<keyword>\bfrom |\bimport[ (])"(?P<url>\.[^"]*\.js)")'


class NarrowFileSystemFinder(FileSystemFinder):
    """A static file finder that skips all of the plotly package's files except plotly.min.js."""

    def list(self, ignore_patterns: Iterable[str] | None) -> Iterable[Any]:
        path: str
        storage: Storage
        for path, storage in super().list(ignore_patterns):
            if getattr(storage, "prefix", None) != "plotly" or path == "plotly.min.js":
                yield path, storage


class StaticFilesMiddleware(WhiteNoiseMiddleware):  # type: ignore[misc]
    """WhiteNoise that streams all files asynchronously under ASGI, where Django warns about synchronous iterators."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response: HttpResponseBase = super().__call__(request)
        if isinstance(request, ASGIRequest) and isinstance(response, FileResponse):
            pieces = response.streaming_content
            if isinstance(pieces, Iterable):
                response.streaming_content = _iterate_async(pieces)
        return response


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
    patterns = (*CompressedManifestStaticFilesStorage.patterns, ("js/*.js", [(_IMPORT, '%(keyword)s"%(url)s"')]))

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
