"""Reads files of messages, from Warren or from other tools, and checks them before they are published."""
