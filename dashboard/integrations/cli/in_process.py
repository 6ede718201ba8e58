"""The local transport: handles API requests in this process, with all permissions and without a server."""

import io
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import requests
from django.core.handlers.base import BaseHandler
from django.http import HttpResponse, StreamingHttpResponse
from requests.adapters import BaseAdapter

from brokers.core import clock
from brokers.jobs.services import get_worker_last_seen
from dashboard.accounts.api.auth import CommandRequest
from dashboard.accounts.api.streaming import BrokenOffError
from dashboard.core.config.base_path import API_ROOT
from dashboard.core.config.data_folder import COMMAND
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_to_stderr

# How long a job can stay queued before we assume that no worker is running. Workers check twice a second.
_NO_WORKER_AFTER_MS: Final = 7000


class LocalClient(Client):
    """`url` is only used in links to pages. It is empty if Warren isn't running on this machine."""

    def __init__(self, url: str) -> None:
        session = requests.Session()
        session.trust_env = False
        session.mount("http://", _InProcessAdapter())
        super().__init__(url, f"http://localhost{API_ROOT}", session)

    def poll_job_status(self, path: str) -> Iterator[Json]:
        """Cancel a job that no worker claims. Otherwise, it would run unexpectedly when Warren starts."""
        began_ms = clock.now_ms()
        for status in super().poll_job_status(path):
            is_overdue = status["state"] == "queued" and clock.now_ms() - began_ms > _NO_WORKER_AFTER_MS
            if is_overdue and not status["started_at"] and (get_worker_last_seen() or 0) < began_ms:
                print_to_stderr(f"No worker is running jobs. Start Warren with `{COMMAND} up`, then try again.")
                self.post(f"{path}/cancel", {})
            else:
                yield status


class _InProcessAdapter(BaseAdapter):
    """Passes each request through the same middleware and views as the web server does."""

    def __init__(self) -> None:
        self._handler = BaseHandler()
        self._handler.load_middleware()

    def send(self, request: requests.PreparedRequest, *_args: Any, **_options: Any) -> requests.Response:
        url = urlsplit(request.path_url)
        body = request.body if isinstance(request.body, bytes) else b""
        environ = {
            "REQUEST_METHOD": request.method,
            "PATH_INFO": unquote(url.path, "latin-1"),
            "RAW_URI": url.path,
            "QUERY_STRING": url.query,
            "CONTENT_TYPE": request.headers.get("Content-Type", ""),
            "CONTENT_LENGTH": len(body),
            "HTTP_HOST": "localhost",
            "wsgi.url_scheme": "http",
            "wsgi.input": io.BytesIO(body),
        }
        answer = self._handler.get_response(CommandRequest(environ))
        response = requests.Response()
        response.status_code = answer.status_code
        response.headers.update(answer.headers)
        if isinstance(answer, HttpResponse):
            response.raw = io.BytesIO(answer.content)
        elif isinstance(answer, StreamingHttpResponse):
            response.raw = _StreamedBody(answer)
        return response

    def close(self) -> None:
        pass


class _StreamedBody:
    """The part of urllib3's response that requests uses."""

    def __init__(self, answer: StreamingHttpResponse) -> None:
        self._answer = answer

    def stream(self, *_args: Any, **_options: Any) -> Iterator[bytes]:
        try:
            yield from self._answer
        except BrokenOffError as error:
            raise CliError(str(error)) from error
        finally:
            self.close()

    def close(self) -> None:
        if not self._answer.closed:
            self._answer.close()
