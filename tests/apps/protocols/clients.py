"""Each client subscribes, publishes messages with every field of its protocol, and returns what it receives."""

import struct
import uuid
from queue import Queue
from urllib.parse import urlsplit

import proton
import stomp
from paho.mqtt import client as mqtt
from proton import Described, symbol, timestamp, ubyte, uint, ulong
from proton.utils import BlockingConnection

from tests.apps.deliveries import Delivery, split_delivery
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

_TIMEOUT_S = scale_timeout(20)
_TIME = timestamp(4_000_000_000_123)


class MqttClient:
    def __init__(self, broker: TestBroker, vhost: str, port: int) -> None:
        self._received = Queue()
        self._client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "work", protocol=mqtt.MQTTv5, manual_ack=True)
        self._client.on_message = lambda _client, _data, message: self._received.put(message)
        self._client.username_pw_set(f"{vhost}:{broker.username}", broker.password)
        self._client.connect("127.0.0.1", port)
        self._client.subscribe("orders/#", qos=1)
        self._client.loop_start()

    def send(self, number: int) -> None:
        properties = mqtt.Properties(mqtt.PacketTypes.PUBLISH)
        properties.UserProperty = [("tenant", "Zoë"), ("x-region", "north"), ("tag", "b"), ("tag", "a")]
        properties.ContentType = "application/json"
        properties.ResponseTopic = "replies/shop"
        properties.CorrelationData = b"\x00\xff" if number % 2 else b"request"
        properties.MessageExpiryInterval = 600
        properties.PayloadFormatIndicator = 1
        self._client.publish("orders/created", str(number), qos=1, properties=properties).wait_for_publish(_TIMEOUT_S)

    def receive(self, *, reject: bool = False) -> Delivery:
        """Leave out the packet ID and the DUP flag, which belong to one delivery."""
        message = self._received.get(timeout=_TIMEOUT_S)
        if reject:
            # Paho can't send a PUBACK with a reason code. 0x80 is "Unspecified error".
            self._client.socket().sendall(struct.pack("!BBHB", mqtt.PUBACK, 3, message.mid, 0x80))
        else:
            self._client.ack(message.mid, message.qos)
        properties = message.properties.json() | {"qos": message.qos, "retain": message.retain}
        parts = {("routing_key", ""): message.topic.replace("/", "."), ("body", ""): message.payload}
        pairs = properties.pop("UserProperty", ())
        for name, value in pairs:
            parts.setdefault(("header", name), []).append(value)
        properties["UserProperty"] = [name for name, _ in pairs if not name.startswith("x-warren-")]
        return parts | {("property", name): value for name, value in properties.items()}

    def close(self) -> None:
        self._client.disconnect()
        self._client.loop_stop()


class StompClient(stomp.ConnectionListener):
    def __init__(self, broker: TestBroker, vhost: str, port: int, destination: str) -> None:
        self._received = Queue()
        self._destination = destination
        self._properties = {
            "content-type": "application/json",
            "content-encoding": "utf-8",
            "persistent": "true",
            "priority": "3",
            "correlation-id": "request",
            "reply-to": "/queue/replies",
            "expiration": "600000",
            "amqp-message-id": "order",
            "timestamp": "1798000000",
            "type": "Order",
            "user-id": broker.username,
            "app-id": "shop",
        }
        self._connection = stomp.Connection([("127.0.0.1", port)], vhost=vhost)
        self._connection.set_listener("work", self)
        self._connection.connect(broker.username, broker.password, wait=True)
        self._connection.subscribe(destination, "work", ack="client-individual")

    def on_message(self, frame: stomp.utils.Frame) -> None:
        self._received.put(frame)

    def send(self, number: int) -> None:
        headers = self._properties | {"tenant": "Zoë: 1", "x-region": "north"}
        self._connection.send(self._destination, str(number), headers=headers)

    def receive(self, *, reject: bool = False) -> Delivery:
        """Leave out `redelivered`, and `message-id`, which consists of the consumer, session and delivery tags."""
        frame = self._received.get(timeout=_TIMEOUT_S)
        headers = dict(frame.headers)
        del headers["redelivered"]
        if reject:
            self._connection.nack(headers.pop("message-id"), "work", requeue="false")
        else:
            self._connection.ack(headers.pop("message-id"), "work")
        _, kind, *names, key = headers.pop("destination").split("/")
        route = {"exchange": names[0] if names else {"queue": "", "topic": "amq.topic"}[kind], "routing_key": key}
        properties = {name.replace("-", "_"): headers.pop(name) for name in self._properties if name in headers}
        return split_delivery(route | {"properties": properties, "headers": headers, "body": frame.body})

    def close(self) -> None:
        self._connection.disconnect()


class Amqp10Client:
    """Encodes and decodes each section, because Proton's Message class has no footer."""

    _HEADER, _DELIVERY, _ANNOTATIONS, _PROPERTIES, _APPLICATION, _DATA, _SEQUENCE, _VALUE, _FOOTER = range(0x70, 0x79)
    _HEADER_FIELDS = ("durable", "priority", "ttl", "first-acquirer", "delivery-count")
    _IDS = ("order", ulong(7), uuid.UUID(int=7), b"\x01\xff")
    _BODIES = (
        [(_DATA, b"{}")],
        [(_VALUE, "Zoë")],
        [(_VALUE, {"parcel": 7})],
        [(_SEQUENCE, [1, "a"])],
        [(_DATA, b"one"), (_DATA, b"two")],
    )

    def __init__(self, broker: TestBroker, vhost: str, **application_properties: object) -> None:
        self._connection = BlockingConnection(
            f"amqp://127.0.0.1:{urlsplit(broker.amqp).port}",
            timeout=_TIMEOUT_S,
            user=broker.username,
            password=broker.password,
            virtual_host=f"vhost:{vhost}",
            allowed_mechs="PLAIN",
        )
        self._receiver = self._connection.container.create_receiver(self._connection.conn, "/queues/work")
        self._receiver.flow(100)
        self._sender = self._connection.create_sender("/exchanges/orders/order.created").link
        self._properties = {
            "message-id": None,
            "user-id": broker.username.encode(),
            "to": "/exchanges/orders/order.created",
            "subject": "ParcelLost",
            "reply-to": "/queues/replies",
            "correlation-id": None,
            "content-type": symbol("application/json"),
            "content-encoding": symbol("utf-8"),
            "absolute-expiry-time": _TIME,
            "creation-time": _TIME,
            "group-id": "parcels",
            "group-sequence": uint(4),
            "reply-to-group-id": "replies",
        }
        numbers = (int, float, bool, ubyte, proton.ushort, uint, ulong, proton.byte, proton.short, proton.int32)
        self._application_properties = {
            **{kind.__name__: kind(1) for kind in (*numbers, proton.float32)},
            "string": "Zoë",
            "symbol": symbol("a"),
            "binary": b"\xff",
            "null": None,
            "timestamp": _TIME,
            "x-region": "north",
            **application_properties,
        }

    def send(self, number: int) -> None:
        ids = dict.fromkeys(("message-id", "correlation-id"), self._IDS[number % len(self._IDS)])
        sections = [
            (self._HEADER, [True, ubyte(3), uint(600_000)]),
            (self._DELIVERY, {symbol("x-opt-hop"): "first"}),
            (self._ANNOTATIONS, {symbol("x-opt-trace"): "abc", symbol("x-opt-due"): _TIME}),
            (self._PROPERTIES, list((self._properties | ids).values())),
            (self._APPLICATION, self._application_properties | {"number": number}),
            *self._BODIES[number % len(self._BODIES)],
            (self._FOOTER, {symbol("x-opt-checksum"): b"\x01"}),
        ]
        delivery = self._sender.delivery(str(number))
        for code, value in sections:
            data = proton.Data()
            data.put_object(Described(ulong(code), value))
            self._sender.stream(data.encode())
        self._sender.advance()
        self._connection.wait(lambda: delivery.remote_state == delivery.ACCEPTED)

    def receive(self, *, reject: bool = False) -> Delivery:
        """Leave out `first-acquirer` and `delivery-count`, which correspond to the redelivered flag."""
        self._connection.wait(lambda: self._receiver.current and not self._receiver.current.partial)
        delivery = self._receiver.current
        parts = self._decode(self._receiver.recv(delivery.pending))
        delivery.update(delivery.REJECTED if reject else delivery.ACCEPTED)
        delivery.settle()
        self._connection.wait(lambda: not self._connection.conn.transport.pending())
        return {key: value for key, value in parts.items() if key[1] not in {"first-acquirer", "delivery-count"}}

    def _decode(self, encoded: bytes) -> Delivery:
        lists = {self._HEADER: self._HEADER_FIELDS, self._PROPERTIES: self._properties}
        maps = {self._DELIVERY: "delivery annotation", self._ANNOTATIONS: "annotation", self._APPLICATION: "header"}
        parts = {("body", ""): []}
        while encoded:
            data = proton.Data()
            size = data.decode(encoded)
            section = data.get_object()
            code = section.descriptor
            if code in lists:
                fields = zip(lists[code], section.value, strict=False)
                parts |= {("property", name): _format_value(value) for name, value in fields if value is not None}
            elif code in maps or code == self._FOOTER:
                parts |= {
                    (maps.get(code, "footer"), str(key)): _format_value(one) for key, one in section.value.items()
                }
            else:
                parts["body", ""].append((code, _format_value(section.value)))
            encoded = encoded[size:]
        return parts

    def close(self) -> None:
        self._connection.close()


def _format_value(value: object) -> str:
    """Return a value with its AMQP type. Proton returns binary values as views of a temporary buffer."""
    return repr(bytes(value) if isinstance(value, memoryview) else value)
