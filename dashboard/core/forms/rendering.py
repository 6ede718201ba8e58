"""Warren's form renderer, which is set as Django's FORM_RENDERER.

It makes `{{ form.name.as_field_group }}` render the field's label and widget, followed by its help text or errors.
"""

from typing import Any

from django import forms
from django.forms.renderers import TemplatesSetting

_TYPED_AS_IS = {"autocomplete": "off", "autocapitalize": "none", "spellcheck": "false"}


class BoundField(forms.BoundField):
    """A bound field that adds Warren's CSS classes and ARIA attributes to its widget."""

    @property
    def aria_describedby(self) -> str:
        """The HTML ID of the error message, or else of the help text. core/forms/field.html never shows both."""
        if self.is_hidden or not (self.errors or self.help_text):
            return ""
        return f"{self.auto_id}-{'e' if self.errors else 'h'}"

    def build_widget_attrs(self, attrs: dict[str, Any], widget: forms.Widget | None = None) -> dict[str, Any]:
        """Add the default attributes. The widget's own attributes take precedence, and CSS classes are merged."""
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
    field_template_name = "core/forms/field.html"
    bound_field_class = BoundField
