"""The confirmation dialog for actions that can destroy messages.

To use it, a view passes `parse_posted_confirmation(request)` to the action. If the action raises
ConfirmationRequiredError, the view responds with `render_confirmation_page`.

To embed the confirmation in an existing form instead, call `create_confirmation_prompt` and include the template
`common/confirmations/fields.html`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render

from brokers.messages.sending.undo.availability import PAGE_TEXTS
from dashboard.accounts.audit import get_request_actor
from dashboard.common.confirmations.arrivals import is_receiving_messages
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent, issue_confirmation_token
from dashboard.common.confirmations.preview import Preview

_OWN_FIELDS: Final = frozenset({"csrfmiddlewaretoken", "confirmation", "typed", "include_new"})


@dataclass(frozen=True, slots=True)
class ConfirmationPrompt:
    """The contents of a confirmation dialog: a preview of the action, and a token for confirming it.

    - `reason`: why the user's previous confirmation was rejected, if it was.
    - `offers_new`: whether to offer to extend the action to messages that arrive after the preview.
    """

    preview: Preview
    token: str
    reason: str = ""
    offers_new: bool = False

    @property
    def undo_text(self) -> str:
        return PAGE_TEXTS.get(self.preview.undo, self.preview.undo)


def parse_posted_confirmation(request: HttpRequest) -> Consent:
    """Read the user's confirmation of a destructive action from the POST data."""
    posted = request.POST
    return Consent(posted.get("confirmation", ""), posted.get("typed", ""), include_new="include_new" in posted)


def create_confirmation_prompt(request: HttpRequest, asked: Preview | ConfirmationRequiredError) -> ConfirmationPrompt:
    """Return the contents of a confirmation dialog, with a new token for the previewed action."""
    preview, reason, has_grown = (
        (asked, "", False) if isinstance(asked, Preview) else (asked.preview, asked.reason, asked.has_grown)
    )
    offers_new = has_grown or "include_new" in request.POST or is_receiving_messages(preview)
    token = issue_confirmation_token(get_request_actor(request), preview)
    return ConfirmationPrompt(preview, token, reason, offers_new)


def render_confirmation_page(
    request: HttpRequest,
    asked: Preview | ConfirmationRequiredError,
    cancel_url: str,
    fields: Mapping[str, str] | None = None,
    *,
    offers_back: bool = False,
) -> HttpResponse:
    """Render a confirmation dialog that posts back to the current URL.

    - `fields`: the hidden form fields to submit with the confirmation. Defaults to this request's POST data.
    - `offers_back`: whether to add a Back link, which reopens the original form with the entered values.
    """
    prompt = create_confirmation_prompt(request, asked)
    posted = [(name, value) for name, values in request.POST.lists() if name not in _OWN_FIELDS for value in values]
    context = {"prompt": prompt, "cancel_url": cancel_url, "posted": posted if fields is None else fields.items()}
    if offers_back:
        context["back_url"] = f"{request.path}?{urlencode(posted)}"
    status = HTTPStatus.UNPROCESSABLE_ENTITY if prompt.reason else HTTPStatus.OK
    return render(request, "common/confirmations/page.html", context, status=status)
