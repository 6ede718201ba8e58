"""Reading queues, and the API's errors."""

from dataclasses import replace

from tests.releases.scenarios.program import Program, Steps


def read_queues(program: Program) -> Steps:
    program.publish(3)
    yield "queue", program.wait_for_backlog("orders", 3)
    queues = f"/brokers/1/queues?vhost={program.vhost}"
    yield "with backlog", program.request("GET", f"{queues}&has_backlog=true")
    yield "first page", program.request("GET", f"{queues}&sort=ready&order=desc&page_size=1")
    yield "after the last page", program.request("GET", f"{queues}&page=9")
    yield "unknown vhost", program.request("GET", "/brokers/1/queues?vhost=not-yet")
    deploy = {"kind": "deploy", "text": "2.15.0", "broker_id": 1, "vhost": program.vhost}
    annotation = program.require("POST", "/annotations", deploy)
    yield "annotate", annotation
    yield "delete annotation", program.request("DELETE", f"/annotations/{annotation['body']['id']}")


def send_invalid_requests(program: Program) -> Steps:
    yield "wrong token", replace(program, token="wrn_wrong").request("GET", "/brokers")
    yield "unknown broker", program.request("GET", "/brokers/99")
    yield "unknown queue", program.request("GET", f"/brokers/1/queues/{program.vhost}/missing")
    yield "wrong method", program.request("DELETE", "/measures")
    yield "page too large", program.request("GET", "/brokers/1/queues?page_size=501")
    yield "misspelled filter", program.request("GET", "/brokers/1/queues?vhots=shop")
    yield "missing field", program.request("POST", "/annotations", {"kind": "deploy"})
    yield "unknown member", program.run("token", "create", "--user", "nobody")


def use_viewer_token(program: Program) -> Steps:
    token = program.run("token", "create", "--user", "admin", "--role", "viewer")["output"]["text"].strip()
    viewer = replace(program, token=token)
    viewer.wait_for_backlog("orders", 0)
    yield "peek", viewer.request("GET", f"/brokers/1/queues/{program.vhost}/orders/messages")
    queue = {"vhost": program.vhost, "name": "orders"}
    yield "purge", viewer.request("POST", "/brokers/1/operations/queue.purge", queue)


def run_remote_commands(program: Program) -> Steps:
    program.publish(2)
    yield "unknown broker", program.run("queues", "missing", "--json", remote=True)
    yield "unknown option", program.run("queues", "shop", "--jsno", remote=True)
    yield "wrong token", replace(program, token="wrn_wrong").run("brokers", "--json", remote=True)
    program.wait_for_backlog("orders", 2)
    yield "queues", program.run("queues", "shop", "--vhost", program.vhost, "--backlog", "--json", remote=True)
    yield "queues of unknown vhost", program.run("queues", "shop", "--vhost", "not-yet", "--json", remote=True)
    # The output has the whole broker's problems, which depend on other tests.
    problems = program.run("problems", "shop", "--vhost", "not-yet", "--json", remote=True)
    yield "problems of unknown vhost", {"exit": problems["exit"], "prints_array": isinstance(problems["output"], list)}
