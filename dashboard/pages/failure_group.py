"""The page at /brokers/<id>/dead-letters/group: a failure group's note and silence."""

from __future__ import annotations

from urllib.parse import urlencode

from django.contrib import messages
from django.forms import model_to_dict
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers.messages.groups.readings import known_groups
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import broker_or_404, check_vhost, require_power
from dashboard.accounts.rights import Power, rights_for
from dashboard.acting import messages as acting
from dashboard.forms.failure_group import FailureGroupForm


@never_cache
@require_http_methods(["GET", "POST"])
def failure_group(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form for the group that `vhost`, `name` and `group` tell, or store it. 404 for an unknown one."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhost, queue = request.GET.get("vhost", ""), request.GET.get("name", "")
    check_vhost(rights, broker, vhost)
    require_power(rights, Power.LOOK, broker, vhost)
    group = known_groups(broker, vhost, queue).get(request.GET.get("group", ""))
    if group is None:
        raise Http404("This failure group does not exist. Peek at the queue again.")
    letters = f"{reverse('pages:letters', args=[broker.pk])}?{urlencode({'vhost': vhost, 'name': queue, 'look': 1})}"
    form = FailureGroupForm(request.POST if request.method == "POST" else None, initial=model_to_dict(group))
    if form.is_valid():
        acting.describe_group(by_request(request), broker, group, **form.cleaned_data)
        messages.success(request, "Saved.")
        return redirect(letters)
    context = {"broker": broker, "vhost": vhost, "queue": queue, "group": group, "letters_url": letters, "form": form}
    return render(request, "letters/group.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/group", failure_group, name="failure_group"),
]
