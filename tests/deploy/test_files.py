"""What the files for containers say, and what their own tools think of them.

The long tests need docker-compose, kubectl, kube-apiserver and etcd on the PATH.
"""

import json
import tomllib

import pytest
import yaml

from cluster.config.machine import check_machine, member_config
from cluster.config.node import NodeConfig
from cluster.process import EXIT_REMOVED
from tests.access.certificates import Authority
from tests.deploy.kit import DEPLOY, ROOT, compose, image, manifests, output_of, unit
from tests.deploy.machines import network
from tests.support.prerequisites import require_program
from tests.support.promtool import promtool


def nodes_of_compose():
    return [each for each in compose()["services"].values() if each["image"] == "flo"]


def pod():
    return manifests()["StatefulSet", "flo"]["spec"]["template"]


def variables_of_pods():
    return {each["name"]: each.get("value") for each in pod()["spec"]["containers"][0]["env"]}


def test_whatever_starts_a_node_requires_keys():
    environments = [each["environment"] for each in nodes_of_compose()]
    for environment in (image()["ENV"], variables_of_pods(), *environments):
        assert environment["FLO_ACCESS"] == "required"
    example = tomllib.loads((DEPLOY / "systemd" / "flo.toml").read_text())
    assert example["node"]["access"] == "required"
    assert unit()["ExecStart"].endswith("--access required")


def test_systemd_restarts_no_node_with_wrong_settings_and_no_removed_one():
    assert unit()["RestartPreventExitStatus"].split() == ["2", str(EXIT_REMOVED)]


def test_compose_builds_one_image_once_and_runs_one_command():
    nodes = nodes_of_compose()
    assert [each["pull_policy"] for each in nodes] == ["build", "never", "never"]
    assert ["build" in each for each in nodes] == [True, False, False]
    for each in nodes:
        assert not {"command", "entrypoint", "FLO_NODE_ID"} & {*each, *each["environment"]}
        port = each["environment"]["FLO_ADVERTISE"].removeprefix("localhost:")
        assert f"127.0.0.1:{port}:9000" in each["ports"]


def test_compose_publishes_the_ports_that_members_advertise():
    loader = type("Loader", (yaml.SafeLoader,), {})
    loader.add_constructor("!override", loader.construct_sequence)
    services = yaml.load((DEPLOY / "compose.processes.yaml").read_text(), loader)["services"]
    assert services.keys() == {"node1", "node2", "node3"}
    for name, service in services.items():
        variables = compose()["services"][name]["environment"] | service["environment"]
        config = NodeConfig(
            "data",
            node_id=int(name[-1]),
            members=variables["FLO_CLUSTER"],
            listen=image()["ENV"]["FLO_LISTEN"],
            advertise=variables["FLO_ADVERTISE"],
            secret="s" * 32,
        )
        count = int(variables["FLO_PROCESSES"])
        check_machine(config, range(count))
        last = member_config(config, count - 1, count)
        outer = f"{config.advertise.port}-{last.told_address.port}"
        assert f"127.0.0.1:{outer}:{config.listen.port}-{last.listen.port}" in service["ports"]


def test_secrets_of_compose_get_into_no_commit_and_no_build():
    for secret in compose()["secrets"].values():
        path = "deploy/" + secret["file"].removeprefix("./")
        assert path in (ROOT / ".dockerignore").read_text().split()
        assert f"/{path}" in (ROOT / ".gitignore").read_text().split()


def test_prometheus_accepts_its_configuration_for_compose():
    assert "SUCCESS" in promtool(
        "check", "config", "--syntax-only", DEPLOY / "prometheus/compose.yml"
    )


def test_the_manifests_let_a_cluster_form_and_keep_its_majority():
    specs = {name: each["spec"] for name, each in manifests().items()}
    statefulset, budget = specs["StatefulSet", "flo"], specs["PodDisruptionBudget", "flo"]
    assert statefulset["podManagementPolicy"] == "Parallel"
    assert statefulset["replicas"] == len(variables_of_pods()["FLO_CLUSTER"].split(","))
    assert specs["Service", statefulset["serviceName"]]["publishNotReadyAddresses"]
    assert "livenessProbe" not in pod()["spec"]["containers"][0]
    assert budget["maxUnavailable"] == 1
    labels = pod()["metadata"]["labels"]
    assert budget["selector"]["matchLabels"] == labels
    assert specs["Service", "flo"]["selector"] == labels
    assert specs["Service", "flo-client"]["selector"] == labels
    assert "{runAsUser}:{runAsGroup}".format(**pod()["spec"]["securityContext"]) == image()["USER"]


@pytest.mark.long
def test_with_mutual_tls_the_probe_runs_in_the_pod_with_a_client_certificate():
    spec = manifests("mutual-tls")["StatefulSet", "flo"]["spec"]["template"]["spec"]
    (container,) = spec["containers"]
    assert "httpGet" not in container["readinessProbe"]
    assert container["readinessProbe"]["exec"]["command"] == [*image()["HEALTHCHECK"][:2], "/ready"]
    variables = {each["name"]: each.get("value") for each in container["env"]}
    mounts = {each["mountPath"] for each in container["volumeMounts"]}
    for name in ("FLO_TLS_KEY", "FLO_TLS_CLIENT_CA", "FLO_CLIENT_CERT", "FLO_CLIENT_CERT_KEY"):
        assert variables[name].rpartition("/")[0] in mounts


@pytest.mark.long
def test_compose_accepts_its_file():
    options = ("--file", DEPLOY / "compose.yaml", "--profile", "monitoring")
    read = json.loads(
        output_of(require_program("docker-compose"), *options, "config", "--format", "json")
    )
    assert sorted(read["services"]) == ["node1", "node2", "node3", "prometheus"]
    options += ("--file", DEPLOY / "compose.processes.yaml")
    read = json.loads(
        output_of(require_program("docker-compose"), *options, "config", "--format", "json")
    )
    published = {each["published"] for each in read["services"]["node2"]["ports"]}
    assert published == {"9011", "9012", "9013", "9125"}


@pytest.mark.long
def test_kubernetes_accepts_the_manifests_as_restricted_pods(tmp_path):
    authority = Authority(tmp_path / "authority")
    files = authority.server()
    (tmp_path / "tokens").write_text("test,test,1,system:masters\n")
    with network(tmp_path) as net:
        machine = net.outside
        machine.start(require_program("etcd"), "--data-dir", tmp_path / "etcd")
        machine.start(
            require_program("kube-apiserver"),
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={machine.address}",
            "--service-cluster-ip-range=10.78.0.0/24",
            f"--tls-cert-file={files.certificate}",
            f"--tls-private-key-file={files.key}",
            f"--token-auth-file={tmp_path / 'tokens'}",
            "--service-account-issuer=test",
            f"--service-account-key-file={files.certificate}",
            f"--service-account-signing-key-file={files.key}",
        )
        kubectl = (
            *(
                require_program("kubectl"),
                "--kubeconfig=/dev/null",
                f"--cache-dir={tmp_path / 'cache'}",
            ),
            *("--server=https://127.0.0.1:6443", f"--certificate-authority={authority.path}"),
            *("--token=test", "--warnings-as-errors"),
        )
        machine.until(*kubectl, "get", "--raw=/readyz")
        restricted = "pod-security.kubernetes.io/warn=restricted"
        machine.until(*kubectl, "label", "namespace", "default", restricted)
        # The second one shows that TLS can be turned on later.
        for variant in ("base", "tls", "mutual-tls", "processes"):
            outcome = "created" if variant == "base" else "configured"
            apply = ("apply", "--validate=strict", "-k", DEPLOY / "kubernetes" / variant)
            assert f"statefulset.apps/flo {outcome}" in machine.run(*kubectl, *apply)
        apply = ("apply", "--validate=strict", "-k", DEPLOY / "kubernetes" / "backup")
        assert "cronjob.batch/flo-backup created" in machine.run(*kubectl, *apply)
