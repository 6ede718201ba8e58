"""The FORM_RENDERER: `{{ form.name.as_field_group }}` renders a label, a widget, and a hint or errors."""

from __future__ import annotations

from typing import Any

from django import forms
from django.forms.renderers import TemplatesSetting

_TYPED_AS_IS = {"autocomplete": "off", "autocapitalize": "none", "spellcheck": "false"}


class BoundField(forms.BoundField):
    """Gives every widget its CSS class, and ties it to its hint or its error for screen readers."""

    @property
    def aria_describedby(self) -> str:
        """The ID of the error, or else of the hint. templates/forms/field.html shows only one of them."""
        if self.is_hidden or not (self.errors or self.help_text):
            return ""
        return f"{self.auto_id}-{'e' if self.errors else 'h'}"

    def build_widget_attrs(self, attrs: dict[str, Any], widget: forms.Widget | None = None) -> dict[str, Any]:
        """Add the default attributes. Those of the widget win, and its classes are added."""
        widget = widget or self.field.widget
        own = widget.attrs | super().build_widget_attrs(attrs, widget)
        if widget.is_hidden or widget.use_fieldset or isinstance(widget, forms.FileInput):
            return own
        if isinstance(widget, forms.CheckboxInput):
            return {"value": "1"} | own
        if isinstance(widget, forms.Select):
            return own | {"class": f"select {own.get('class', '')}".strip()}
        return _TYPED_AS_IS | own | {"class": f"input {own.get('class', '')}".strip()}


class Renderer(TemplatesSetting):
    """Renders with the project's templates."""

    field_template_name = "forms/field.html"
    bound_field_class = BoundField
