"""The description of each command, for its `--help` and for the command reference."""

from typing import Final

DESCRIPTIONS: Final = {
    "access": "Check, audit and edit a broker's permissions. Checks use the same rules as the broker.",
    "acknowledge": "Acknowledge a problem, which stops its reminders and escalation.",
    "api": "Send a request to any route of the REST API, and print the response.",
    "backup": (
        "Back up users, brokers, history, rules, archived messages and the audit log to a file. Warren can keep "
        "running. Encryption keys are not included: store them separately (see docs/guides/deploy/backup.md)."
    ),
    "brokers": "List the brokers that you can see.",
    "compact_database": (
        "Rewrite the database's files without the remains of erased messages. This blocks writes, so stop Warren first."
    ),
    "completion": "Print a script that completes commands and options in a shell.",
    "dashboards": "Export dashboards to a YAML file, or apply a dashboards file.",
    "definitions": (
        "Export, compare or import a broker's definitions. Exit status: 0 if the broker matches the file, 1 if it "
        "differs, 2 for an error."
    ),
    "demo": "Start Warren with its own RabbitMQ broker and a demo shop that generates traffic.",
    "doctor": (
        "Check the settings, data folder, keys, database, Redis, clock, proxy, processes, system problems and brokers, "
        "and suggest a fix for each problem. The exit status is 1 if a check fails. Warnings don't count."
    ),
    "drop_future_history": "Delete history that was stored while the clock was ahead, so that polling can resume.",
    "first_admin": (
        "Create the first administrator and print the password once. Set WARREN_ADMIN_PASSWORD to choose the password."
    ),
    "load": (
        "Send messages through a temporary queue, and print throughput and latency. Other clients of the broker may "
        "slow down. The flags match RabbitMQ PerfTest."
    ),
    "make_key": (
        "Print a new encryption key. Put it first in WARREN_SECRET_KEYS (or on the first line of the key file), keep "
        "the old keys after it, restart, and run rotate_keys. Keep the old keys for as long as you keep old backups."
    ),
    "mark_deploy": "Mark a deploy on the timeline and in charts.",
    "mcp": "Run an MCP server for an AI assistant on standard input and output.",
    "messages": (
        "Peek at, tail, export or publish messages as JSON lines on stdin and stdout. The exit status is 0 only if "
        "there were no errors."
    ),
    "move-to": "Copy all data, including history, to a PostgreSQL database. Stop Warren first.",
    "prepare": (
        "Check the settings, keys and Redis, migrate the database, collect static files, create the first "
        "administrator and register the brokers in WARREN_BROKERS. Stop the previous version first. It is safe "
        "to run on several machines at once."
    ),
    "problems": "List problems, most severe first.",
    "queue": "Show one queue's state, metrics, problems and failure groups.",
    "queues": "List a broker's queues with their message counts, consumers and consumer lag.",
    "readiness": (
        "Show the upgrade path to a RabbitMQ version, and the objects and clients that the upgrade affects. Exit "
        "status: 0 if nothing is known to break, 1 if the broker isn't ready or the check is incomplete, 2 for an "
        "error."
    ),
    "replay": (
        "Replay a queue's messages, or those that Warren has collected from it. By default, each message returns only "
        "to the queue in which it failed. Waits for the replay to finish and prints the "
        "counts and the outcome as one JSON object. "
        "The exit status is 0 if every message was sent. With --wait, the consumers must also have processed them."
    ),
    "resend_audit": (
        "Forward audit log entries again, after the receiver lost data or you changed WARREN_AUDIT_FORWARD."
    ),
    "reset_second_factor": (
        "Remove a user's authenticator app, passkeys and recovery codes, and sign the user out everywhere."
    ),
    "restart_check": (
        "Check whether a node is safe to restart, and list the queues that would stop. Exit status: 0 if it is safe, "
        "1 if it is unsafe, down or uncertain, 2 for an error."
    ),
    "restore": (
        "Restore a backup from this or an older version into Warren's database. Any backup can be restored into SQLite "
        "or PostgreSQL. Stop Warren first."
    ),
    "rotate_keys": (
        "Re-encrypt all stored secrets with the first key. Keep the old keys for as long as you keep old backups."
    ),
    "route": (
        "Show which queues a message would reach, through which bindings, and where it would be dead-lettered. Nothing "
        "is published. The exit status is 1 if the message is unroutable."
    ),
    "rules": "Export alert rules to a YAML file, apply a rules file, or test one against stored history.",
    "run": "Run one process. You can run any number of each type, on any number of machines. `up` runs them all.",
    "search": "Search scanned and archived messages. Exits with status 1 if none match.",
    "silence": "Hide a problem and stop its notifications for a while.",
    "teams": "Export teams to a YAML file, or apply a teams file.",
    "token": "Create, list and revoke API tokens.",
    "up": (
        "Start Warren: migrate the database and create the first administrator if needed, then run the web, worker and "
        "jobs processes. To change the port (8000) or the host (127.0.0.1), set WARREN_PORT or WARREN_HOST."
    ),
    "user": "List, add, deactivate and activate users, grant roles, and reset passwords.",
}
