"""Body decoders. Every decoder is bounded in time and memory, and none executes code from a message."""
