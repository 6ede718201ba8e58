"""The dialog that publishes one message to a queue or an exchange."""

from __future__ import annotations

import datetime as dt
from http import HTTPStatus
from urllib.parse import urlencode

from django.conf import settings
from django.contrib import messages
from django.core.exceptions import RequestDataTooBig
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.csrf import csrf_exempt, csrf_protect
from django.views.decorators.http import require_http_methods

from brokers import leases
from brokers.messages.models import InboxLetter, Place
from brokers.messages.publish import PublishOutcome
from brokers.rabbitmq.amqp.letter import Letter, LetterError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost, power_refusal, require_power
from dashboard.accounts.rights import Power, rights_for
from dashboard.acting import messages as acting
from dashboard.forms.publish import PublishForm, initial_for_copy
from dashboard.ids import id_of
from dashboard.in_place import page_behind
from dashboard.queries.letters.groups_and_letters import letter_of
from dashboard.queries.publish.page import Outcome, outcome, queues_reached, receivers
from dashboard.queries.queues.addresses import queue_url, queues_url
from dashboard.queries.replays.replay_targets import queue_names
from dashboard.queries.topology.page import headers_from

# The `original` of a copy of an archived message.
_INBOX = "the archive"


@never_cache
@csrf_exempt  # `_publish` checks the token: the check that comes before a view answers a large form with a bare 400
@require_http_methods(["GET", "POST"])
def publish_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form for the vhost that the URL names; after a POST, publish the message.

    `queue`, or `exchange` and `key`, fill the form in, and so does `letter`, the number of one in the archive. 404 if
    the user does not see the vhost.
    """
    broker, vhost = _place(request, broker_id)
    if request.method == "GET" and "letter" in request.GET:
        row = get_object_or_404(
            InboxLetter, pk=id_of(request.GET["letter"]), broker=broker, vhost=vhost, place=Place.HERE
        )
        require_power(rights_for(request), Power.LOOK, broker, vhost)
        return edit_letter(request, broker, vhost, letter_of(row), _INBOX)
    initial = {**request.GET.dict(), "persistent": True}
    if request.method == "GET":
        return _page(request, broker, vhost, PublishForm(initial=initial))
    try:
        return _publish(request, broker, vhost)
    except RequestDataTooBig:
        most = f"{(settings.DATA_UPLOAD_MAX_MEMORY_SIZE or 0) / (1 << 20):g} MiB"
        sentence = f"This form accepts at most {most}. To publish a larger message, run: warren messages publish"
        if page_behind(request):
            status = HTTPStatus.REQUEST_ENTITY_TOO_LARGE
            return render(request, "letters/publish_too_large.html", {"error": sentence}, status=status)
        form = PublishForm(initial)
        form.errors.clear()  # they are about the URL's values, not about what was submitted
        form.add_error("body", sentence)
        return _page(request, broker, vhost, form, unread=True)


def edit_letter(request: HttpRequest, broker: Broker, vhost: str, letter: Letter, place: str) -> HttpResponse:
    """Show the form with a message in it. What it sends is a copy: the message stays at its `place`."""
    initial = initial_for_copy(letter)
    if initial is None:
        raise Http404("This message can't be edited, because its body is not text.")
    return _page(request, broker, vhost, PublishForm(initial=initial), original=place)


@csrf_protect
def _publish(request: HttpRequest, broker: Broker, vhost: str) -> HttpResponse:
    form = PublishForm(request.POST)
    if not form.is_valid() and rights_for(request).can(Power.REPLAY, broker.pk, vhost):
        return _page(request, broker, vhost, form)
    done = _sent(request, broker, vhost, form)
    if done.tone == "ok" and (behind := page_behind(request)):
        messages.success(request, done.title)
        return redirect(behind)
    return _page(request, broker, vhost, form, done=done)


def _sent(request: HttpRequest, broker: Broker, vhost: str, form: PublishForm) -> Outcome:
    """Publish a message, and say what became of it. Raises RefusedError."""
    (exchange, key), letter = form.route, form.message
    to = (exchange or "the default exchange") if form.to_exchange else key
    outcomes: list[PublishOutcome] = []
    try:
        acting.publish(by_request(request), broker, vhost, exchange, [letter], key=key, on_outcome=outcomes.append)
    except ActRefusedError as error:
        title = "Not confirmed. The message may have arrived." if outcomes else "Nothing was published."
        return Outcome("critical", title, str(error), to, dt.datetime.now(dt.UTC))
    return outcome(outcomes[0], to, dt.datetime.now(dt.UTC))


def _page(
    request: HttpRequest,
    broker: Broker,
    vhost: str,
    form: PublishForm,
    *,
    done: Outcome | None = None,
    unread: bool = False,
    original: str = "",
) -> HttpResponse:
    """Draw the page. `unread`: what was sent could not be read, and differs from `form`.

    `original`: where the message is of which this is a copy.
    """
    rights = rights_for(request)
    may = rights.can(Power.REPLAY, broker.pk, vhost)
    queue = form.one_queue
    page_url = f"{reverse('pages:publish', args=[broker.pk])}?{urlencode({'vhost': vhost})}"
    original = original or request.GET.get("original", "")
    context = {
        "broker": broker,
        "vhost": vhost,
        "page_url": page_url,
        "original": original,
        "back_url": _back_url(request, broker, vhost, original),
        "action": f"{page_url}&{urlencode({'original': original})}" if original else request.get_full_path(),
        "missing": "" if may else power_refusal(rights, Power.REPLAY, broker, vhost),
        "form": form,
        "queues": queue_names(broker.pk, vhost) if may else [],
        "receivers": receivers(rights, broker.pk, vhost, queue, leases.now_ms()) if queue else "",
        "reached": _reached(broker, vhost, form) if may else None,
        "done": done,
        "unread": unread,
    }
    wrong = form.errors or (done and done.tone == "critical")
    status = HTTPStatus.UNPROCESSABLE_ENTITY if wrong else HTTPStatus.OK
    return render(request, "letters/publish.html", context, status=status)


def _back_url(request: HttpRequest, broker: Broker, vhost: str, original: str) -> str:
    """Return the page that the form was opened from."""
    if original == _INBOX:
        return reverse("pages:broker_inbox", args=[broker.pk], query={"vhost": vhost})
    if original:
        return reverse("pages:letters", args=[broker.pk], query={"vhost": vhost, "name": original, "look": "1"})
    if queue := request.GET.get("queue"):
        return queue_url(broker.pk, vhost, queue)
    if "exchange" in request.GET:
        return reverse("pages:exchange", args=[broker.pk], query={"vhost": vhost, "name": request.GET["exchange"]})
    return queues_url(broker.pk, vhost=vhost)


def _reached(broker: Broker, vhost: str, form: PublishForm) -> tuple[str, ...] | None:
    """Return the queues to which an exchange would send the message, None if that isn't known."""
    exchange, key = form.route
    if not exchange:
        return None
    try:
        headers = headers_from(form.text("headers"))
    except LetterError:
        return None
    return queues_reached(broker, vhost, exchange, key, headers)


def _place(request: HttpRequest, broker_id: int) -> tuple[Broker, str]:
    rights = rights_for(request)
    broker, vhost = broker_or_404(rights, broker_id), request.GET.get("vhost")
    if vhost is None:
        raise Http404("The URL has no vhost. Open this page from a queue or exchange.")
    check_vhost(rights, broker, vhost)
    return broker, vhost


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/publish", publish_page, name="publish")]
