"""Helm, kubectl and a real kube-apiserver from conda-forge. There are no controllers or kubelets, so no pod runs."""

import json
import os
import secrets
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from dashboard.demo.local_rabbitmq import reserve_free_ports
from tests.support.installs import conda
from tests.support.waiting import scale_timeout, wait_until

PACKAGES = ("kubernetes-helm=4.2", "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd")


@dataclass(frozen=True)
class Tools:
    """Runs the programs with their configuration in `folder`, so that they never reach a developer's own cluster."""

    prefix: Path
    folder: Path

    def start(self, *command: str) -> subprocess.Popen[str]:
        home = str(self.folder)
        environment = {"PATH": conda.build_search_path(self.prefix), "HOME": home, "KUBECONFIG": f"{home}/kubeconfig"}
        pipe = subprocess.PIPE
        return subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True)

    def run(self, *command: str, stdin: object = None, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command with `stdin` as JSON."""
        process = self.start(*command)
        output, errors = process.communicate(None if stdin is None else json.dumps(stdin), timeout=scale_timeout(120))
        assert process.returncode == 0 or not check, errors
        return subprocess.CompletedProcess(command, process.returncode, output, errors)


@contextmanager
def control_plane(tools: Tools) -> Iterator[None]:
    """Run etcd and kube-apiserver on free loopback ports, and write the tools' kubeconfig."""
    folder = tools.folder
    client_port, peer_port, api_port = reserve_free_ports(3)
    client, peer, token = f"http://127.0.0.1:{client_port}", f"http://127.0.0.1:{peer_port}", secrets.token_hex(16)
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    (folder / "sa.key").write_bytes(
        ec.generate_private_key(ec.SECP256R1()).private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        )
    )
    cluster = {"server": f"https://127.0.0.1:{api_port}", "certificate-authority": f"{folder}/certs/apiserver.crt"}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").touch(mode=0o600)
    (folder / "kubeconfig").write_text(json.dumps(config))
    etcd = f"""etcd --data-dir etcd --listen-client-urls {client} --advertise-client-urls {client}
        --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"""
    apiserver = f"""kube-apiserver --etcd-servers {client} --bind-address 127.0.0.1 --advertise-address 127.0.0.1
        --secure-port {api_port} --endpoint-reconciler-type none --cert-dir certs --token-auth-file tokens.csv
        --authorization-mode RBAC --service-account-issuer https://localhost --service-account-key-file sa.key
        --service-account-signing-key-file sa.key --service-cluster-ip-range 10.96.0.0/24"""
    log = folder / "control-plane.log"
    with ExitStack() as stack:
        output = stack.enter_context(log.open("w"))
        for command in (etcd, apiserver):
            environment = {"PATH": os.fspath(tools.prefix / "bin")}
            process = subprocess.Popen(command.split(), env=environment, cwd=folder, stdout=output, stderr=output)
            stack.callback(process.wait)
            stack.callback(process.kill)

        def is_ready() -> bool:
            time.sleep(0.5)  # kubectl is expensive to start
            return tools.run("kubectl", "get", "--raw", "/readyz", check=False).returncode == 0

        wait_until(is_ready, 240, "kube-apiserver is ready", lambda: log.read_text()[-3000:])
        yield
