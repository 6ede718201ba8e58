"""The loop that all jobs share: ledger, publish, confirm, commit, ack."""
