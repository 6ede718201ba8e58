"""Notification channels.

`kinds` lists the types, `form` parses their settings, and `services` stores channels.
"""
