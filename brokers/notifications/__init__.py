"""Notifies about problems: `routing` decides who and when, `text` what, and `delivery` sends it to `channels`."""
