"""Reads the environment, and adapts logging, the databases and the task queue. Also the encryption keys."""
