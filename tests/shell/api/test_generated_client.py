"""A client that openapi-python-client generates can call a running Warren."""

import importlib
import inspect
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import httpx
import pytest
from django.core.wsgi import get_wsgi_application

from brokers.registry.models import Broker
from dashboard.shell.api.openapi import build_openapi_document
from dashboard.shell.api.urls import api
from tests.shell.api.conftest import Api

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

ARGUMENTS = {"broker_id": "shop", "vhost": "blue", "name": "orders", "queue": "orders.dlq"}


def generate(folder: Path) -> None:
    (folder / "openapi.json").write_text(json.dumps(build_openapi_document(api)))
    (folder / "config.json").write_text('{"post_hooks": []}')
    options = "--path openapi.json --config config.json --meta none --output-path warren_client --fail-on-warning"
    command = [sys.executable, "-m", "openapi_python_client", "generate", *options.split()]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_generated_client_reads_and_writes(
    admin: Api, shop: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    generate(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    modules = {path.stem: path.parent.name for path in tmp_path.glob("warren_client/api/*/[a-z]*.py")}
    operations = [
        (method, item[method]["operationId"])
        for item in build_openapi_document(api)["paths"].values()
        for method in item
    ]
    assert set(modules) == {name for _, name in operations}
    calls = {name: importlib.import_module(f"warren_client.api.{tag}.{name}") for name, tag in modules.items()}
    models: Any = importlib.import_module("warren_client.models")
    client = importlib.import_module("warren_client").AuthenticatedClient(
        "http://testserver",
        admin.token,
        raise_on_unexpected_status=True,
        httpx_args={"transport": httpx.WSGITransport(get_wsgi_application())},
    )

    note = calls["add_annotation"].sync(client=client, body=models.NewNote(text="Deploy", broker_id="shop"))
    assert note.broker_id == shop.pk
    Broker.objects.update(production=True)
    settings = calls["edit_broker"].sync("shop", client=client, body=models.BrokerChange(cadence_s=7)).settings
    assert (settings.cadence_s, settings.production) == (7, True)
    assert calls["get_queue"].sync(shop.pk, "blue", "orders", client=client).figures["ready"] == 5
    assert isinstance(calls["get_broker"].sync("missing", client=client), models.Problem)

    parsed = []
    for name in (name for method, name in operations if method == "get"):
        parameters = inspect.signature(calls[name].sync_detailed).parameters.values()
        required = {parameter.name for parameter in parameters if parameter.default is parameter.empty} - {"client"}
        if required <= set(ARGUMENTS):
            response = calls[name].sync_detailed(client=client, **{key: ARGUMENTS[key] for key in required})
            parsed += [name] if response.status_code == 200 else []
    assert {"list_brokers", "list_queues", "list_exchanges", "list_dead_letters", "list_problems"} <= set(parsed)
