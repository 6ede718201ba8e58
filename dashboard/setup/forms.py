"""The form that confirms Warren's public URL."""

from dashboard.common.public_url import PublicUrlField
from dashboard.core.forms.base import Form


class PublicUrlForm(Form):
    url = PublicUrlField("URL", required=True)
