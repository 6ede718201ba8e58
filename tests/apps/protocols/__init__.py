"""MQTT 5, STOMP and AMQP 1.0 clients, which run in the process of the test."""
