"""Serves HTTP requests under ASGI."""

from asgiref.sync import sync_to_async
from django.core.handlers.asgi import ASGIHandler
from django.core.signals import request_finished
from django.dispatch import receiver
from django.http import HttpRequest
from django.http.response import HttpResponseBase

from dashboard.core.config.reused_connections import release_connections


class RequestHandler(ASGIHandler):
    """Runs all middleware and the view in one call to the request's thread.

    Django's handler switches between the event loop and that thread for each middleware hook, which adds 12% to a
    small request's CPU time. Warren has no asynchronous views that would benefit.
    """

    def __init__(self) -> None:
        self.load_middleware(is_async=False)

    async def get_response_async(self, request: HttpRequest) -> HttpResponseBase:
        return await sync_to_async(self.get_response)(request)


@receiver(request_finished)
def _release_database_connections(**_: object) -> None:
    """The request's thread ends now. Connections left to garbage collection could exhaust PostgreSQL's limit."""
    release_connections()
