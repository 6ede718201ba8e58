"""A select for long lists of options."""

from django import forms


class SearchSelect(forms.Select):
    """Shows the first eight options, and a search for the rest (static/js/core/search_select.js)."""

    template_name = "core/forms/search_select.html"

    def id_for_label(self, id_: str, index: str = "0") -> str:  # noqa: ARG002
        return f"{id_}-button"
