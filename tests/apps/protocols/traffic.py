"""Each client consumes from its own queue and publishes its user's name, until it is stopped or refused."""

import asyncio
import threading
from dataclasses import dataclass, field

import pika
import stomp
from paho.mqtt import client as mqtt
from proton import Message, Timeout
from proton.utils import BlockingConnection
from rstream import AMQPMessage, Consumer, Producer

HOST = "127.0.0.1"
_PAUSE_S = 0.2


@dataclass
class Client:
    """Publishes to amq.topic with the key `up`, or to the stream `up`. Its queue is bound with the key `down`."""

    protocol: str
    user: str
    password: str
    vhost: str
    port: int
    received: int = 0
    stopped: threading.Event = field(default_factory=threading.Event)

    @property
    def queue(self) -> str:
        return f"mqtt-subscription-{self.user}{self.protocol[-4:]}" if "mqtt" in self.protocol else f"to-{self.user}"

    def run(self) -> None:
        getattr(self, f"_run_{self.protocol.partition('-')[0]}")()

    def _count(self, *_: object) -> None:
        self.received += 1

    def _run_amqp091(self) -> None:
        credentials = pika.PlainCredentials(self.user, self.password)
        with pika.BlockingConnection(pika.ConnectionParameters(HOST, self.port, self.vhost, credentials)) as connection:
            connection.channel().basic_consume(self.queue, self._count, auto_ack=True)
            channel = connection.channel()
            while not self.stopped.is_set():
                if channel.is_open:
                    channel.basic_publish("amq.topic", "up", self.user)
                connection.sleep(_PAUSE_S)

    def _run_amqp10(self) -> None:
        connection = BlockingConnection(
            f"amqp://{HOST}:{self.port}",
            user=self.user,
            password=self.password,
            virtual_host=f"vhost:{self.vhost}",
            allowed_mechs="PLAIN",
        )
        receiver = connection.create_receiver(f"/queues/{self.queue}", credit=100)
        sender = connection.create_sender("/exchanges/amq.topic/up")
        while not self.stopped.wait(_PAUSE_S):
            sender.send(Message(body=self.user.encode(), inferred=True))
            try:
                receiver.receive(timeout=_PAUSE_S)
            except Timeout:
                continue
            receiver.accept()
            self._count()
        connection.close()

    def _run_mqtt(self) -> None:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, self.user)
        client.on_message = self._count
        client.username_pw_set(f"{self.vhost}:{self.user}", self.password)
        client.connect(HOST, self.port)
        client.subscribe("down", qos=int(self.protocol[-1]))
        client.loop_start()
        while not self.stopped.wait(_PAUSE_S):
            client.publish("up", self.user)
        client.disconnect()
        client.loop_stop()

    def _run_stomp(self) -> None:
        connection, listener = stomp.Connection([(HOST, self.port)], vhost=self.vhost), stomp.ConnectionListener()
        listener.on_message = self._count
        connection.set_listener("count", listener)
        connection.connect(self.user, self.password, wait=True)
        connection.subscribe(f"/amq/queue/{self.queue}", "own")
        while not self.stopped.wait(_PAUSE_S) and connection.is_connected():
            connection.send("/topic/up", self.user)
        connection.disconnect()

    def _run_stream(self) -> None:
        asyncio.run(self._use_streams())

    async def _use_streams(self) -> None:
        login = {"username": self.user, "password": self.password, "vhost": self.vhost, "load_balancer_mode": True}
        async with Producer(HOST, self.port, **login) as producer, Consumer(HOST, self.port, **login) as consumer:
            await consumer.subscribe(self.queue, self._count)
            while not self.stopped.is_set():
                await producer.send_batch("up", [AMQPMessage(body=self.user.encode())])
                await asyncio.sleep(_PAUSE_S)
