"""Notification channels, with one subpackage per channel type.

`kinds` lists the types, `form` parses their settings, and `services` stores channels.
"""
