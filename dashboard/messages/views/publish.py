"""The dialog that publishes one message to a queue or an exchange."""

from http import HTTPStatus
from urllib.parse import urlencode

from django.contrib import messages
from django.core.exceptions import RequestDataTooBig
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt, csrf_protect
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_list_url, build_queue_url
from brokers.messages.sending.publishing.publisher import PublishOutcome
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import describe_missing_permission, get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import ANY_QUEUE, Permission, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import (
    ConfirmationPrompt,
    create_confirmation_prompt,
    parse_posted_confirmation,
)
from dashboard.core.forms.json_check import parse_headers_json
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import LARGEST_REQUEST
from dashboard.messages.actions import messages as acting
from dashboard.messages.forms.publish import PublishForm
from dashboard.messages.queries.publish.page import (
    PublishResult,
    build_publish_result,
    describe_receiving_consumers,
    find_destination_queues,
)
from dashboard.messages.queries.replays.replay_targets import list_target_queue_names


@csrf_exempt  # `_handle_post` checks the token, because the CSRF middleware would reject a large form with a bare 400
@require_http_methods(["GET", "POST"])
def publish_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """The query string gives the vhost (404 if hidden), and can prefill the queue, exchange and routing key."""
    broker, vhost = get_broker_and_vhost(request, broker_id)
    initial = {**request.GET.dict(), "persistent": True}
    if request.method == "GET":
        return _render_publish_form(request, broker, vhost, PublishForm(initial=initial))
    try:
        return _handle_post(request, broker, vhost)
    except RequestDataTooBig:
        detail = f"This form accepts at most {LARGEST_REQUEST}. Publish a larger message from a file."
        if get_dialog_parent_url(request):
            status = HTTPStatus.REQUEST_ENTITY_TOO_LARGE
            return render(request, "messages/publish_too_large.html", {"error": detail}, status=status)
        form = PublishForm(initial)
        form.errors.clear()  # these errors concern the URL's values, not the submitted ones
        form.add_error("body", detail)
        return _render_publish_form(request, broker, vhost, form, unread=True)


@csrf_protect
def _handle_post(request: HttpRequest, broker: Broker, vhost: str) -> HttpResponse:
    form = PublishForm(request.POST)
    if not form.is_valid() and get_request_rights(request).has_permission(
        Permission.REPLAY, broker.pk, vhost, ANY_QUEUE
    ):
        return _render_publish_form(request, broker, vhost, form)
    try:
        done = _publish_message(request, broker, vhost, form)
    except ConfirmationRequiredError as error:
        return _render_publish_form(request, broker, vhost, form, prompt=create_confirmation_prompt(request, error))
    if done.tone == "ok" and (behind := get_dialog_parent_url(request)):
        messages.success(request, done.title)
        return redirect(behind)
    return _render_publish_form(request, broker, vhost, form, done=done)


def _publish_message(request: HttpRequest, broker: Broker, vhost: str, form: PublishForm) -> PublishResult:
    """Publish the form's message and return the outcome. Raises RefusedError and ConfirmationRequiredError."""
    (exchange, key), message = form.route, form.message
    to = (exchange or "the default exchange") if form.to_exchange else key
    outcomes: list[PublishOutcome] = []
    actor, consent = get_request_actor(request), parse_posted_confirmation(request)
    try:
        acting.publish_messages(actor, broker, vhost, exchange, [message], consent, key=key, on_outcome=outcomes.append)
    except ConfirmationRequiredError:
        raise
    except ActionRefusedError as error:
        title = "Not confirmed. The message may have arrived." if outcomes else "Nothing was published."
        return PublishResult("critical", title, str(error), to, clock.now())
    return build_publish_result(outcomes[0], to, clock.now())


def _render_publish_form(
    request: HttpRequest,
    broker: Broker,
    vhost: str,
    form: PublishForm,
    *,
    done: PublishResult | None = None,
    prompt: ConfirmationPrompt | None = None,
    unread: bool = False,
) -> HttpResponse:
    """Render the publish form. Set `unread` if the request body was too large for Django to parse."""
    rights = get_request_rights(request)
    may = rights.has_permission(Permission.REPLAY, broker.pk, vhost, ANY_QUEUE)
    queue = form.target_queue
    receivers = ""
    if queue and not prompt:
        receivers = describe_receiving_consumers(rights, broker.pk, vhost, queue, clock.now_ms())
    page_url = f"{reverse('pages:publish', args=[broker.pk])}?{urlencode({'vhost': vhost})}"
    context = {
        "broker": broker,
        "vhost": vhost,
        "page_url": page_url,
        "back_url": get_back_url(request, broker, vhost),
        "action": request.get_full_path(),
        "missing": "" if may else describe_missing_permission(rights, Permission.REPLAY, broker, vhost),
        "form": form,
        "queues": list_target_queue_names(broker.pk, vhost) if may else [],
        "receivers": receivers,
        "reached": _find_destination_queues(broker, vhost, form) if may else None,
        "done": done,
        "prompt": prompt,
        "unread": unread,
    }
    wrong = form.errors or prompt or (done and done.tone == "critical")
    status = HTTPStatus.UNPROCESSABLE_ENTITY if wrong else HTTPStatus.OK
    return render(request, "messages/publish.html", context, status=status)


def get_back_url(request: HttpRequest, broker: Broker, vhost: str) -> str:
    """Return the URL of the page from which the form was opened."""
    if queue := request.GET.get("queue"):
        return build_queue_url(broker.pk, vhost, queue)
    if "exchange" in request.GET:
        return reverse("pages:exchange", args=[broker.pk], query={"vhost": vhost, "name": request.GET["exchange"]})
    return build_queue_list_url(broker.pk, vhost=vhost)


def _find_destination_queues(broker: Broker, vhost: str, form: PublishForm) -> tuple[str, ...] | None:
    """Return the queues to which the exchange would route the message, or None if they are unknown."""
    exchange, key = form.route
    if not exchange:
        return None
    try:
        headers = parse_headers_json(form.get_raw_field_value("headers"))
    except InvalidMessageError:
        return None
    return find_destination_queues(broker, vhost, exchange, key, headers)


def get_broker_and_vhost(request: HttpRequest, broker_id: int) -> tuple[Broker, str]:
    rights = get_request_rights(request)
    broker, vhost = get_broker_or_404(rights, broker_id), request.GET.get("vhost")
    if vhost is None:
        raise Http404("The URL has no vhost. Open this page from a queue or exchange.")
    require_vhost_access(rights, broker, vhost)
    return broker, vhost


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/publish", publish_page, name="publish")]
