"""System problems: Warren's own faults.

They share the tracker, the outbox and delivery with brokers' problems. Their checks and routing are separate, because
they must notify without any broker, and also when detection or routing is what fails.
"""
