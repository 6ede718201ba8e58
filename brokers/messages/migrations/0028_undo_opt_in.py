from django.conf import settings
from django.db import migrations


class Migration(migrations.Migration):
    """In Warren 1.2 and 1.3, this disabled undo in an existing installation. See 0040."""

    dependencies = [
        ("letters", "0027_archive_segments"),
        migrations.swappable_dependency(settings.AUTH_USER_MODEL),
    ]
