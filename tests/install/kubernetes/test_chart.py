"""The Helm chart, rendered by Helm and installed into a real kube-apiserver."""

import json
import tomllib
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from cryptography.fernet import Fernet

from brokers.registry.config import register_brokers_from_config
from brokers.registry.models import Broker
from brokers.registry.settings import load_broker_settings
from dashboard.core.config.settings_catalog import VARIABLES
from tests.install.kubernetes.control_plane import PACKAGES, Tools, control_plane
from tests.install.separate_processes import manage, run_python
from tests.support.installs import conda
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[3]
CHART = str(ROOT / "docker/helm/warren")
PRODUCTION = str(ROOT / "docker/helm/examples/production.yaml")
IMAGE = ("--set", "image.repository=warren")


@pytest.fixture
def tools(tmp_path: Path) -> Tools:
    try:
        return Tools(conda.install("k8s", *PACKAGES), tmp_path)
    except UnavailableError as error:
        skip_unavailable(f"Helm and Kubernetes. {error}")


def render(tools: Tools, values: dict[str, Any], *options: str) -> dict[str, Any]:
    output = tools.run("helm", "template", "warren", CHART, *IMAGE, *options, "--values", "-", stdin=values).stdout
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(output) if one}


def environment(workload: dict[str, Any]) -> dict[str, str]:
    return {one["name"]: one["value"] for one in workload["spec"]["template"]["spec"]["containers"][0]["env"]}


def test_chart_meets_the_restricted_pod_security_standard(tools: Tools) -> None:
    def get(kinds: str) -> list[dict[str, Any]]:
        return json.loads(tools.run("kubectl", "get", kinds, "--output", "json").stdout)["items"]

    def list_names(kinds: str) -> set[str]:
        return {item["metadata"]["name"] for item in get(kinds)}

    with control_plane(tools):
        levels = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")]
        tools.run("kubectl", "label", "namespace", "default", *levels)
        assert tools.run("helm", "install", "warren", CHART, *IMAGE).stderr == ""
        assert tools.run("helm", "upgrade", "warren", CHART, "--set", "image.tag=next").stderr == ""
        assert list_names("deployments") == {"warren"}
        assert "warren restore" in tools.run("helm", "upgrade", "warren", CHART, "--set", "maintenance=true").stdout
        misspelled = {
            "settings": {"WARREN_COLOR": "red", "WARREN_PASSWORD_SIGNIN": 0, "WARREN_REQUIRE_2FA": "viewer"},
            "secretSettings": {"WARREN_OIDC_SECRET": {"name": "a", "key": "b"}},
        }
        notes = tools.run("helm", "upgrade", "warren", CHART, "--values", "-", stdin=misspelled).stdout
        for closest in ("PASSWORD_SIGN_IN", "REQUIRE_SECOND_FACTOR", "OIDC_CLIENT_SECRET"):
            assert f"has no effect. Did you mean WARREN_{closest}?" in notes
        assert "WARNING: WARREN_COLOR is not a Warren setting" in notes
        assert "WARNING: image.repository is not set" in notes
        assert "sleep" not in json.dumps(get("deployments"))

        # No controller would complete the migration Job, so the test creates it instead of Helm.
        scaled = ["--values", PRODUCTION, "--set", "metrics.serviceMonitor.enabled=false"]
        job = render(tools, {}, *scaled)["Job/warren-migrate"]
        assert tools.run("kubectl", "create", "--filename", "-", stdin=job).stderr == ""
        assert tools.run("helm", "upgrade", "warren", CHART, *scaled, "--no-hooks").stderr == ""
        assert list_names("deployments") == {"warren-web", "warren-worker", "warren-jobs", "warren-beat"}
        assert list_names("persistentvolumeclaims") == {"warren"}
        assert tools.run("helm", "upgrade", "warren", CHART, *scaled, "--set", "maintenance=true").stderr == ""
        assert [one["metadata"]["name"] for one in get("deployments") if one["spec"]["replicas"]] == ["warren"]
        tools.run("helm", "rollback", "warren")
        assert [one["spec"]["replicas"] for one in get("deployments")] == [2, 2, 2, 2]

        # The check does report violations.
        unsafe = tools.run(
            "helm", "install", "unsafe", CHART, *IMAGE, "--set", "securityContext.allowPrivilegeEscalation=true"
        )
        assert "would violate PodSecurity" in unsafe.stderr


def test_upgrade_stops_the_old_pods_and_migrates_without_waiting_for_the_new_ones(tools: Tools) -> None:
    def get(*what: str) -> list[dict[str, Any]]:
        return json.loads(tools.run("kubectl", "get", *what, "--output", "json").stdout)["items"]

    def list_rollouts() -> set[tuple[str, int | str]]:
        return {
            (get_pod(one)["containers"][0]["image"], one["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"])
            for one in get("deployments")
        }

    def list_jobs() -> dict[str, tuple[str, str]]:
        containers = {one["metadata"]["name"]: get_pod(one)["containers"][0] for one in get("jobs")}
        return {name: (one["image"], " ".join(one["args"])) for name, one in containers.items()}

    scaled = [CHART, "--values", PRODUCTION, *IMAGE, "--set", "metrics.serviceMonitor.enabled=false"]
    with control_plane(tools):
        tools.run("helm", "install", "warren", *scaled, "--set", "image.tag=old", "--no-hooks")
        tools.run("helm", "upgrade", "warren", *scaled, "--set", "image.tag=old", "--no-hooks")
        assert list_rollouts() == {("warren:old", 0)}

        upgrade = tools.start("helm", "upgrade", "warren", *scaled, "--set", "image.tag=new")
        wait_until(lambda: "warren-migrate" in list_jobs(), 60, "the hook exists")
        assert list_jobs()["warren-migrate"] == ("warren:new", "prepare --wait 120 --skip-migration")
        assert list_rollouts() == {("warren:old", 0)}
        complete_job(tools, "warren-migrate")
        _, errors = upgrade.communicate(timeout=scale_timeout(60))
        assert upgrade.returncode == 0, errors

        assert list_rollouts() == {("warren:new", "100%")}
        [migration] = [job for name, job in list_jobs().items() if name != "warren-migrate"]
        assert migration == ("warren:new", "prepare --wait 600")


def complete_job(tools: Tools, name: str) -> None:
    """Do what the missing Job controller would."""
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    conditions = [{"type": kind, "status": "True"} for kind in ("SuccessCriteriaMet", "Complete")]
    status = {"startTime": now, "completionTime": now, "succeeded": 1, "conditions": conditions}
    patch = json.dumps({"status": status})
    tools.run("kubectl", "patch", "job", name, "--subresource", "status", "--type", "merge", "--patch", patch)


@pytest.mark.django_db
def test_warren_accepts_the_charts_settings(tools: Tools, tmp_path: Path) -> None:
    broker = {"name": "orders", "url": "http://orders:15672", "existingSecret": "orders-default-user"}
    broker |= {"settings": {"budget_kb_s": 2000}, "secretSettings": {"acting_password": {"name": "ops", "key": "a"}}}
    settings = {"WARREN_ALLOWED_HOSTS": "old.example.org", "WARREN_LEAST_ROOM_MB": 2_000_000}
    objects = render(tools, {"brokers": [broker], "settings": settings}, "--values", PRODUCTION)
    job, web = objects["Job/warren-migrate"], environment(objects["Deployment/warren-web"])
    assert {name if name in VARIABLES else name.removesuffix("_FILE") for name in environment(job)} <= VARIABLES
    assert {"tools.example.org", "old.example.org", "warren.default.svc"} <= set(web["WARREN_ALLOWED_HOSTS"].split())
    assert (web["WARREN_BASE_PATH"], web["WARREN_LEAST_ROOM_MB"]) == ("/warren", "2000000")
    assert "orders-default-user" not in json.dumps(objects["Deployment/warren-web"])

    pod = job["spec"]["template"]["spec"]
    mounts = {mount["name"]: mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"]}
    for volume in pod["volumes"]:
        for item in volume.get("secret", {}).get("items", ()):
            file = Path(f"{tmp_path}{mounts[volume['name']]}", item["path"])
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{volume['secret']['secretName']}/{item['key']}")
    assert all(Path(f"{tmp_path}{path}").is_file() for name, path in web.items() if name.endswith("_FILE"))
    [result] = register_brokers_from_config(
        environment(job)["WARREN_BROKER_CONFIG"].replace("/etc/", f"{tmp_path}/etc/")
    )
    assert result.detail == ""
    stored = load_broker_settings(Broker.objects.get())
    assert (stored.password, stored.acting_password) == ("orders-default-user/password", "ops/a")
    assert stored.budget_kb_s == 2000


def test_kubernetes_does_not_expand_dollar_signs_in_values(tools: Tools) -> None:
    values = {
        "settings": {"WARREN_OIDC_NAME": "a$$b $(HOME)"},
        "brokers": [{"name": "$(HOME)", "url": "http://orders"}],
        "extraEnv": [{"name": "EXPANDED", "value": "$(HOME)"}],
    }
    rendered = environment(render(tools, values)["Deployment/warren"])
    assert rendered["WARREN_OIDC_NAME"] == "a$$$$b $$(HOME)"
    assert json.loads(rendered["WARREN_BROKER_CONFIG"])[0]["name"] == "$$(HOME)"
    assert rendered["EXPANDED"] == "$(HOME)"


def test_data_volume_is_protected_from_pruning(tools: Tools) -> None:
    objects = render(tools, {"image": {"repository": "registry.example.org:5000/warren"}})
    annotations = objects["PersistentVolumeClaim/warren"]["metadata"]["annotations"]
    assert "Prune=false" in annotations["argocd.argoproj.io/sync-options"]
    assert "FallbackToLogsOnError" not in json.dumps(objects)


def test_invalid_values_are_rejected(tools: Tools) -> None:
    broker = {"name": "orders", "url": "http://orders"}
    cases: list[tuple[dict[str, Any], str]] = [
        ({"replicas": 2}, "replicas"),
        ({"commonLabels": {"app.kubernetes.io/name": "x"}}, "Remove it from commonLabels"),
        ({"podLabels": {"app.kubernetes.io/name": "x"}}, "Remove it from podLabels"),
        ({"podLabels": {"app.kubernetes.io/component": "x"}}, "Remove it from podLabels"),
        ({"url": "http://10.0.0.5:8080", "ingress": {"enabled": True}}, "Use a host name in url"),
        ({"url": "warren.example.org"}, "/url"),
        ({"url": "https://tools.example.org/.warren"}, "/url"),
        ({"image": {"repository": "registry.example.org:5000/warren:1.1.0"}}, "Remove the tag"),
        ({"ingress": {"enabled": True}}, "Set url"),
        ({"database": {"existingSecret": "db"}, "redis": {"url": "redis://redis"}}, "Set secretKeys.existingSecret"),
        ({"metrics": {"serviceMonitor": {"enabled": True}}}, "Set metrics.serviceMonitor.existingSecret"),
        ({"settings": {"WARREN_DATABASE_URL": "postgres://db"}}, "Use the value `database`"),
        ({"brokers": [broker, broker]}, 'Two brokers are named "orders"'),
    ]
    for changes, expected in cases:
        values = {"image": {"repository": "warren"}} | changes
        result = tools.run("helm", "template", CHART, "--values", "-", stdin=values, check=False)
        assert result.returncode == 1
        assert expected in result.stderr


def test_default_image_tag_is_the_current_version() -> None:
    chart = yaml.safe_load(Path(CHART, "Chart.yaml").read_text())
    assert chart["appVersion"] == tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


def get_pod(workload: dict[str, Any]) -> dict[str, Any]:
    return workload["spec"]["template"]["spec"]


@pytest.mark.parametrize("option", ["--is-upgrade", "--set=image.pullPolicy=Never", "--set=image.tag=dev"])
def test_locally_loaded_image_needs_no_repository(tools: Tools, option: str) -> None:
    assert 'image: "warren:' in tools.run("helm", "template", CHART, option).stdout


def test_new_broker_changes_a_regular_resource_but_restarts_no_pod(tools: Tools) -> None:
    before, after = (
        render(tools, {"brokers": brokers}, "--no-hooks", "--values", PRODUCTION)["Deployment/warren-web"]
        for brokers in ([], [{"name": "orders", "url": "http://orders"}])
    )
    assert before["metadata"] != after["metadata"]
    assert before["spec"] == after["spec"]


def test_extension_values(tools: Tools) -> None:
    extra, secret = {"name": "extra", "image": "extra"}, {"name": "company", "key": "a"}
    values = {
        "sidecars": [extra],
        "initContainers": [extra],
        "commonLabels": {"team": "ops"},
        "deploymentAnnotations": {"reload": "true"},
        "secretSettings": {"REQUESTS_CA_BUNDLE": secret, "HTTPS_PROXY": secret},
    }
    objects = render(tools, values, "--values", PRODUCTION)
    assert {one["metadata"]["labels"]["team"] for one in objects.values()} == {"ops"}
    worker, job = objects["Deployment/warren-worker"], get_pod(objects["Job/warren-migrate"])
    assert worker["metadata"]["annotations"]["reload"] == "true"
    assert worker["spec"]["template"]["metadata"]["labels"]["team"] == "ops"
    assert "team" not in worker["spec"]["selector"]["matchLabels"]
    warren, sidecar = get_pod(worker)["containers"]
    assert (sidecar, job["initContainers"], len(job["containers"])) == (extra, [extra], 1)
    assert {"name": "REQUESTS_CA_BUNDLE", "value": "/etc/warren/secrets/company/a"} in warren["env"]
    assert {"name": "HTTPS_PROXY", "valueFrom": {"secretKeyRef": secret}} in warren["env"]


def test_default_values_render_with_a_warning(tools: Tools) -> None:
    output = tools.run("helm", "template", CHART).stdout
    assert "# WARNING: image.repository is not set" in output
    assert 'image: "warren:' in output
    assert "WARNING" not in tools.run("helm", "template", CHART, *IMAGE).stdout


def test_rendered_probes_fail_without_a_process(tools: Tools, tmp_path: Path) -> None:
    objects = render(tools, {}, "--values", PRODUCTION)
    for name in ("worker", "jobs", "beat"):
        for probe in ("livenessProbe", "readinessProbe"):
            _python, *arguments = get_pod(objects[f"Deployment/warren-{name}"])["containers"][0][probe]["exec"][
                "command"
            ]
            status, output = run_python({"WARREN_DATA_DIR": str(tmp_path)}, *arguments)
            assert status == 1
            assert f"No {name} process is running" in output


@pytest.mark.timeout(600)
@pytest.mark.parametrize("scaled_out", [False, True])
def test_restore_with_the_maintenance_pods_settings(
    tools: Tools, tmp_path: Path, scaled_out: bool, request: pytest.FixtureRequest
) -> None:
    values: dict[str, Any] = {"maintenance": True}
    if scaled_out:
        values |= {name: {"existingSecret": "all"} for name in ("secretKeys", "database", "redis")}
        folder = tmp_path / "etc/warren/secrets/all"
        folder.mkdir(parents=True)
        (folder / "secret-keys").write_bytes(Fernet.generate_key())
        (folder / "uri").write_text(request.getfixturevalue("postgres").create_database())
        (folder / "url").write_text(f"redis+socket://{tmp_path}/stopped.sock")
    objects = render(tools, values)
    assert "Job/warren-migrate" not in objects
    [running] = [one for one in objects.values() if one["kind"] == "Deployment" and one["spec"]["replicas"]]
    assert "Probe" not in json.dumps(running)
    assert ("persistentVolumeClaim" in get_pod(running)["volumes"][0]) is not scaled_out
    given = {name: f"{tmp_path}{value}" if value[0] == "/" else value for name, value in environment(running).items()}
    manage(given, "migrate")
    manage(given, "user", "add", "earlier", "--service")
    manage(given, "backup", str(tmp_path / "backup"))
    manage(given, "user", "add", "later", "--service")
    manage(given, "restore", "--replace", "-", stdin=(tmp_path / "backup").read_bytes())
    users = manage(given, "user", "list")
    assert ("earlier" in users, "later" in users) == (True, False)
