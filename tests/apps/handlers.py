"""The handler that the Python applications share."""

import json
import os
from pathlib import Path

import pydantic

NAMES = ("Ada Lovelace", "Zoë O'Neil", "Grace", "Alan Turing", "Edsger")
EXCHANGE, SHIPPING, BILLING = os.environ.get("APP_OBJECTS", "orders shipping billing").split()
QUEUES = {"shipping": SHIPPING, "billing": BILLING}


class CustomerError(Exception):
    pass


class Parcel(pydantic.BaseModel):
    weight: int


def record_delivery(subscriber: str, order: int, **parts: object) -> None:
    with Path(os.environ["APP_DIRECTORY"], "deliveries").open("a") as deliveries:
        deliveries.write(json.dumps({"subscriber": subscriber, "order": order, **parts}, default=repr) + "\n")


def handle(subscriber: str, order: int, customer: str) -> None:
    directory = Path(os.environ["APP_DIRECTORY"])
    fails = subscriber == "shipping" and not (directory / "FIXED").exists()
    with (directory / "calls").open("a") as calls:
        calls.write(f"{subscriber} {'failed' if fails else 'handled'} {order}\n")
    if fails and order % 2:
        raise CustomerError(f"Customer {customer} not found")
    if fails:
        Parcel.model_validate({"weight": "heavy"})
