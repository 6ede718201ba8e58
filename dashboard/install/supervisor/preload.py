"""Preloads the modules shared by the web, worker and jobs processes, before those processes are forked.

Importing a module listed here must not start a thread, open a connection, or create a value that has to differ between
processes.
"""

from importlib import import_module

import django
from django.db import connections
from django.urls import reverse

from brokers.core.decoders import warm_up_msgspec_decoders
from dashboard.celery import app

django.setup()
app.loader.import_default_modules()
for _module in (
    "celery.bin.celery",
    "celery.apps.worker",
    "celery.worker.consumer",
    "dashboard.core.config.file_transport",
):
    import_module(_module)
# Problems and notifications link to pages, so each process would otherwise import all pages and the API by itself.
reverse("pages:fleet")
warm_up_msgspec_decoders()
connections.close_all()
