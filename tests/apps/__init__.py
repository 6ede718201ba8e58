"""Small real applications, one for each client library that can run here.

Each connects to `APP_BROKER` and publishes five orders to two subscribers. `billing` always succeeds. `shipping` fails
until the file `FIXED` exists in `APP_DIRECTORY`. Each handler call adds a line to the file `calls` there. The
file `deliveries` gets a JSON line with the `subscriber`, the `order`, and what the library shows of the delivery:
`exchange`, `routing_key`, `properties`, `headers` and `body`.

To share a vhost, set `APP_OBJECTS` to other names for the exchange and the two queues: "orders shipping billing".
The Java and Go applications ignore this variable.
"""
