"""The supervisor process of `warren up`, which starts the other processes and restarts them."""
