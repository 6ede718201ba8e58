"""The settings for masking and decoding message contents."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from django.contrib import messages
from django.forms.models import model_to_dict
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST

from brokers.core.units.plurals import pluralize
from brokers.messages.content.models import BodySchema, DecodingRule, FailureMapping, MaskingRule
from brokers.messages.content.reading import load_content_reader
from brokers.messages.content.settings import load_trace_url_template
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.libraries.mapping import FieldPaths
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.core.forms.base import Form
from dashboard.messages.actions import content as acting
from dashboard.messages.forms.content import (
    DecodingRuleForm,
    FailureMappingForm,
    MaskingRuleForm,
    MaskingTestForm,
    SchemaForm,
    TraceLinkForm,
)
from dashboard.messages.queries.message_view import render_body

_get_or_post = require_http_methods(["GET", "POST"])


def build_masking_context(form: MaskingTestForm) -> dict[str, Any]:
    """Return the masking rules, and their effect on the form's sample message."""
    rules = [(rule, acting.describe_masking_rule(rule.kind, rule.pattern)) for rule in MaskingRule.objects.all()]
    context: dict[str, Any] = {
        "masking_rules": rules,
        "masking_form": form,
        "missing": acting.list_missing_personal_data_rules(),
    }
    if form.is_valid():
        content = load_content_reader().read(RawMessage(b"", b"", body=form.cleaned_data["sample"].encode()))
        context["result"] = {
            "body": render_body(content.body)[0],
            "count": content.masked_value_count,
            "note": content.body.remark,
        }
    return context


@_get_or_post
@require_global_admin
def add_masking_rule(request: HttpRequest) -> HttpResponse:
    def add_rule(form: MaskingRuleForm) -> str:
        acting.add_masking_rule(get_request_actor(request), **form.cleaned_data)
        return "Added the masking rule."

    return _handle_form(
        request, MaskingRuleForm(_get_post_data(request)), "messages/content/add_masking_rule.html", add_rule, "masking"
    )


@require_POST
@require_global_admin
def mask_personal_data(request: HttpRequest) -> HttpResponse:
    count = acting.add_personal_data_rules(get_request_actor(request))
    messages.success(request, f"Added {count} masking {pluralize('rule', count)} for personal data.")
    return redirect(_build_settings_url("masking"))


@_get_or_post
@require_global_admin
def delete_masking_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    rule = get_object_or_404(MaskingRule, pk=rule_id)
    return _confirm_delete(
        request,
        "masking rule",
        acting.describe_masking_rule(rule.kind, rule.pattern),
        "Everyone who can peek at messages will see these values, unless another masking rule hides them.",
        lambda: acting.delete_masking_rule(get_request_actor(request), rule),
        anchor="masking",
    )


def build_decoding_context() -> dict[str, Any]:
    rules = DecodingRule.objects.select_related("schema").defer("schema__content", "schema__types")
    return {
        "schemas": BodySchema.objects.defer("content"),
        "trace_url_template": load_trace_url_template(),
        "mappings": FailureMapping.objects.all(),
        "decoding_rules": sorted(rules, key=lambda rule: DecodingRule.Match.values.index(rule.match)),
    }


@_get_or_post
@require_global_admin
def upload_schema(request: HttpRequest) -> HttpResponse:
    """Add or replace a schema."""
    form = SchemaForm(_get_post_data(request), request.FILES or None, initial={"name": request.GET.get("name", "")})

    def save(form: SchemaForm) -> str:
        acting.save_schema(get_request_actor(request), form.schema_name, form.cleaned_data["files"])
        return f"Saved the schema “{form.schema_name}”."

    return _handle_form(request, form, "messages/content/upload_schema.html", save)


@_get_or_post
@require_global_admin
def delete_schema(request: HttpRequest, schema_id: int) -> HttpResponse:
    schema = get_object_or_404(BodySchema, pk=schema_id)
    return _confirm_delete(
        request,
        "schema",
        schema.name,
        "Warren will no longer show field names for this schema’s messages.",
        lambda: acting.delete_schema(get_request_actor(request), schema),
    )


@_get_or_post
@require_global_admin
def add_decoding_rule(request: HttpRequest) -> HttpResponse:
    def add_rule(form: DecodingRuleForm) -> str:
        values = form.cleaned_data
        acting.add_decoding_rule(get_request_actor(request), values["match"], values["pattern"], *values["decoder"])
        return "Added the decoding rule."

    return _handle_form(
        request, DecodingRuleForm(_get_post_data(request)), "messages/content/add_decoding_rule.html", add_rule
    )


@_get_or_post
@require_global_admin
def delete_decoding_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    rule = get_object_or_404(DecodingRule, pk=rule_id)
    return _confirm_delete(
        request,
        "decoding rule",
        rule.pattern,
        "Warren may no longer be able to decode the messages that match this rule.",
        lambda: acting.delete_decoding_rule(get_request_actor(request), rule),
    )


@_get_or_post
@require_global_admin
def edit_failure_mapping(request: HttpRequest, mapping_id: int | None = None) -> HttpResponse:
    """Add a failure mapping, or change the one with `mapping_id`."""
    initial = {} if mapping_id is None else model_to_dict(get_object_or_404(FailureMapping, pk=mapping_id))

    def save(form: FailureMappingForm) -> str:
        paths = FieldPaths(*(form.cleaned_data[name] for name in FieldPaths._fields))
        acting.save_failure_mapping(get_request_actor(request), form.cleaned_data["pattern"], paths, mapping_id)
        return "Saved the failure mapping."

    return _handle_form(
        request,
        FailureMappingForm(_get_post_data(request), initial=initial),
        "messages/content/failure_mapping.html",
        save,
    )


@_get_or_post
@require_global_admin
def delete_failure_mapping(request: HttpRequest, mapping_id: int) -> HttpResponse:
    mapping = get_object_or_404(FailureMapping, pk=mapping_id)
    return _confirm_delete(
        request,
        "failure mapping",
        mapping.pattern,
        "Warren will no longer use these fields to group and replay messages.",
        lambda: acting.delete_failure_mapping(get_request_actor(request), mapping),
    )


@_get_or_post
@require_global_admin
def edit_trace_link(request: HttpRequest) -> HttpResponse:
    form = TraceLinkForm(_get_post_data(request), initial={"url_template": load_trace_url_template()})

    def save(form: TraceLinkForm) -> str:
        acting.save_trace_link(get_request_actor(request), **form.cleaned_data)
        return f"{'Saved' if form.cleaned_data['url_template'] else 'Removed'} the trace link."

    return _handle_form(request, form, "messages/content/trace_link.html", save)


def _build_settings_url(anchor: str) -> str:
    return reverse("pages:message_settings", fragment=anchor)


def _get_post_data(request: HttpRequest) -> Any:
    return request.POST if request.method == "POST" else None


def _handle_form[F: Form](
    request: HttpRequest, form: F, template: str, save: Callable[[F], str], anchor: str = "decoding"
) -> HttpResponse:
    """`save` returns the message for the user."""
    if form.is_valid():
        try:
            messages.success(request, save(form))
            return redirect(_build_settings_url(anchor))
        except acting.InvalidFieldError as error:
            form.add_errors({error.field: str(error)})
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.is_bound else HTTPStatus.OK
    return render(request, template, {"form": form}, status=status)


def _confirm_delete(
    request: HttpRequest, noun: str, name: str, effect: str, delete: Callable[[], None], anchor: str = "decoding"
) -> HttpResponse:
    back = _build_settings_url(anchor)
    problem = ""
    if request.method == "POST":
        try:
            delete()
        except ActionRefusedError as error:
            problem = str(error)
        else:
            messages.success(request, f"Deleted the {noun} “{name}”.")
            return redirect(back)
    context = {"noun": noun, "name": name, "effect": effect, "back": back, "problem": problem}
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "messages/content/delete.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("settings/masking/add", add_masking_rule, name="masking_add"),
    path("settings/masking/personal-data", mask_personal_data, name="masking_personal_data"),
    path("settings/masking/<id:rule_id>/delete", delete_masking_rule, name="masking_delete"),
    path("settings/decoding/schemas/upload", upload_schema, name="decoding_upload"),
    path("settings/decoding/schemas/<id:schema_id>/delete", delete_schema, name="decoding_delete_schema"),
    path("settings/decoding/rules/add", add_decoding_rule, name="decoding_add"),
    path("settings/decoding/rules/<id:rule_id>/delete", delete_decoding_rule, name="decoding_delete"),
    path("settings/decoding/mappings/add", edit_failure_mapping, name="decoding_add_mapping"),
    path("settings/decoding/mappings/<id:mapping_id>", edit_failure_mapping, name="decoding_edit_mapping"),
    path("settings/decoding/mappings/<id:mapping_id>/delete", delete_failure_mapping, name="decoding_delete_mapping"),
    path("settings/decoding/trace-link", edit_trace_link, name="decoding_trace_link"),
]
