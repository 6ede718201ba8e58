"""Points saved views at the pages that replaced theirs, because those URLs no longer redirect."""

import re
from urllib.parse import parse_qsl, urlencode, urlsplit

from django.db import migrations

# A path without `/brokers/ID`. Paths below it move with it.
MOVED = {
    "/alerts/channels": "/settings/notifications",
    "/alerts/history": "/history",
    "/alerts/pending": "/problems",
    "/alerts/silences": "/silenced",
    "/expected": "/silenced",
    "/failure-groups": "/dead-letters",
    "/inbox/letters": "/archive/messages",
    "/inbox": "/archive",
    "/archive/safety-copies": "/archive/copies",
    "/access/trials": "/access/reviews",
    "/settings/collector": "/settings/brokers",
    "/settings/status": "/settings/brokers",
    "/settings/users": "/settings/members",
}
# The paths below these still exist.
MERGED = {
    "/alerts": "/problems",
    "/settings/automatic-scans": "/settings/messages",
    "/settings/decoding": "/settings/messages",
    "/settings/masking": "/settings/messages",
    "/settings/message-storage": "/settings/messages",
    "/settings/sso": "/settings/members",
}
PERIOD = {"start": "from", "end": "to", "until": "to"}
RENAMED_PARAMS = {
    "/failure-groups": {name: f"group_{name}" for name in ("text", "show", "sort", "page")},
    "/settings/audit": PERIOD,
    "/timeline": PERIOD,
    "/access/history": PERIOD,
}


def convert_path(path):
    url = urlsplit(path)
    broker, page = re.fullmatch(r"(/brokers/\d+)?(.*)", url.path).groups("")
    params = parse_qsl(url.query, keep_blank_values=True)
    renamed = RENAMED_PARAMS.get(page, {})
    new_params = [(renamed.get(name, name), value) for name, value in params]
    new_page = MERGED.get(page, page)
    for old, new in MOVED.items():
        if page == old or page.startswith(f"{old}/"):
            new_page = new + page.removeprefix(old)
            break
    if match := re.fullmatch(r"(/dashboards/cluster-health)-(\d+)", page):
        new_page = match[1]
        new_params.append(("broker", match[2]))
    if (new_page, new_params) == (page, params):
        return path
    return url._replace(path=broker + new_page, query=urlencode(new_params)).geturl()


def convert_saved_views(apps, schema_editor):
    views = apps.get_model("accounts", "Pin").objects.using(schema_editor.connection.alias).filter(kind="view")
    for pk, path in list(views.values_list("pk", "path")):
        views.filter(pk=pk).update(path=convert_path(path))


class Migration(migrations.Migration):
    dependencies = [("accounts", "0019_convert_sessions")]

    operations = [migrations.RunPython(convert_saved_views, migrations.RunPython.noop)]
