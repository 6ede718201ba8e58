"""Imports that delete a queue or shorten it with a policy, from the page, the API and the command."""

import json
import re
import tempfile
from functools import partial

from dashboard.common.confirmations.preview import DestructiveAction
from tests.cluster.definitions.conftest import post, submit, upload, with_queues
from tests.cluster.definitions.test_api_and_command import command
from tests.common.confirmations.race import QUEUE, Case, Scene

_CAP = {"pattern": ".*", "apply-to": "queues", "definition": {"max-length": 2}}
_WITHOUT_QUEUE = {"queues": []}
_POLICY = {**with_queues(QUEUE), "policies": [{"name": "cap", **_CAP}]}
_OPERATOR_POLICY = {
    **with_queues(QUEUE),
    "parameters": [{"component": "operator_policy", "name": "cap", "value": _CAP}],
}


def _on_page(file, scene: Scene):
    url = f"/brokers/{scene.broker.pk}/definitions"
    compared = scene.client.post(url, {"vhost": scene.vhost, "file": upload(file)}).context
    fields = {"vhost": scene.vhost, "upload": compared["upload"], "import": "1"}
    fields |= {row.checkbox_name: "1" for *_, rows in compared["sections"] for row in rows}
    prompt = scene.client.post(url, fields).context["prompt"]
    confirmed = {**fields, "confirmation": prompt.token, "typed": scene.vhost}
    return prompt.preview.lost_message_count, lambda: submit(scene.client, scene.broker, **confirmed)


def _by_api(file, scene: Scene):
    options = {"vhost": scene.vhost, "delete_extra": "true"}
    post(scene.api, scene.broker, "import", file, 409, **options)
    shown = post(scene.api, scene.broker, "import", file, dry_run="true", **options)["preview"]["messages"]
    url = f"/brokers/{scene.broker.pk}/definitions/import?vhost={scene.vhost}&delete_extra=true"
    return shown, lambda: scene.api.call("POST", f"{url}&expected_messages={shown}", file)


def _by_command(scene: Scene):
    def run(*options):
        with tempfile.NamedTemporaryFile("w") as file:
            json.dump(_POLICY, file)
            file.flush()
            return command("import", scene.broker.name, file.name, "--vhost", scene.vhost, *options)[1]

    output = run()
    hint = re.search(r"--expected-messages (\d+)", output)
    assert hint, f"The command didn't ask to confirm a count, and {scene.count()} messages are left:\n{output}"
    shown = int(hint[1])
    return shown, lambda: run("--expected-messages", shown)


CASES = [
    Case("import deletes a queue, page", DestructiveAction.IMPORT, partial(_on_page, _WITHOUT_QUEUE)),
    Case("import sets a policy, page", DestructiveAction.IMPORT, partial(_on_page, _POLICY)),
    Case("import deletes a queue, API", DestructiveAction.IMPORT, partial(_by_api, _WITHOUT_QUEUE)),
    Case("import sets an operator policy, API", DestructiveAction.IMPORT, partial(_by_api, _OPERATOR_POLICY)),
    Case("import sets a policy, command", DestructiveAction.IMPORT, _by_command),
]
