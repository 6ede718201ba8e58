"""Chooses the protocol over which to read each message, so that its handler gets the same message again.

RabbitMQ stores a message in its publisher's protocol, and converts it on delivery. What Warren reads and publishes in
the handler's protocol therefore arrives unchanged, and the rest loses fields.
"""
