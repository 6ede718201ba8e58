"""The installation checks, for `doctor`, startup and the health probes."""
