"""The confirmation dialog of every page that can destroy messages.

A view passes `consent_of(request)` to its action, and returns `confirmation_page` if the action raises
ConfirmationRequiredError. A page with its own form includes `confirmations/fields.html` with `prompt_for(...)` instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render

from dashboard.accounts.audit import by_request
from dashboard.confirmations.contract import ConfirmationRequiredError, Consent, issue_token
from dashboard.confirmations.preview import Preview

_OWN_FIELDS: Final = frozenset({"csrfmiddlewaretoken", "confirmation", "typed", "include_new"})


@dataclass(frozen=True, slots=True)
class Prompt:
    """A preview with its token. `reason` says why the user is asked again.

    With `offers_new` the user can include new messages. Otherwise a growing queue could never be confirmed.
    """

    preview: Preview
    token: str
    reason: str = ""
    offers_new: bool = False


def consent_of(request: HttpRequest) -> Consent:
    """Return what a posted form confirms."""
    posted = request.POST
    return Consent(posted.get("confirmation", ""), posted.get("typed", ""), include_new="include_new" in posted)


def prompt_for(request: HttpRequest, asked: Preview | ConfirmationRequiredError) -> Prompt:
    """Issue a token for a preview, or for the new preview after a confirmation was rejected."""
    if isinstance(asked, Preview):
        return Prompt(asked, issue_token(by_request(request), asked))
    offers_new = asked.has_grown or "include_new" in request.POST
    return Prompt(asked.preview, issue_token(by_request(request), asked.preview), asked.reason, offers_new)


def confirmation_page(
    request: HttpRequest,
    asked: Preview | ConfirmationRequiredError,
    cancel_url: str,
    fields: Mapping[str, str] | None = None,
    *,
    offers_back: bool = False,
) -> HttpResponse:
    """Show a confirmation dialog that posts to the same URL: `fields`, or else the fields of this request again.

    With `offers_back`, a Back link returns to the form. The view must accept the form's fields in a GET.
    """
    prompt = prompt_for(request, asked)
    posted = [(name, value) for name, values in request.POST.lists() if name not in _OWN_FIELDS for value in values]
    context = {"prompt": prompt, "cancel_url": cancel_url, "posted": posted if fields is None else fields.items()}
    if offers_back:
        context["back_url"] = f"{request.path}?{urlencode(posted)}"
    status = HTTPStatus.UNPROCESSABLE_ENTITY if prompt.reason else HTTPStatus.OK
    return render(request, "confirmations/page.html", context, status=status)
