"""Explains on any page why a stored message can't be loaded."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.utils.deprecation import MiddlewareMixin

from brokers.messages.errors import ContentUnavailableError


class UnavailableMessagesMiddleware(MiddlewareMixin):
    def process_exception(self, request: HttpRequest, error: Exception) -> HttpResponse | None:
        if not isinstance(error, ContentUnavailableError):
            return None
        return render(request, "messages/unavailable.html", {"detail": error.detail}, status=HTTPStatus.CONFLICT)
