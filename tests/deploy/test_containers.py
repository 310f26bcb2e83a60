"""The command and environment of the containers, run on machines of their own."""

import json
import re
import shlex
import shutil

import pytest
import yaml

from tests.access.certificates import Authority
from tests.deploy.kit import DEPLOY, PATIENCE_S, compose, image, manifests, output_of
from tests.deploy.machines import network
from tests.support.prerequisites import require_program
from tests.support.recipes import recipe, shell_environment

SECRET = b"0123456789abcdef" * 4 + b"\n"
NAMESPACE = "shop"
ZONE_LABEL = "metadata.labels['topology.kubernetes.io/zone']"
READY = ("python", "/opt/flo/healthcheck.py", "/ready")
VARIANTS = ("base", "tls", "processes")


@pytest.fixture
def net(tmp_path):
    with network(tmp_path) as made:
        yield made


def pod(net, statefulset, number, secrets, zone=""):
    """A machine as a kubelet would prepare it."""
    machine = net.add(f"{statefulset['metadata']['name']}-{number}")
    spec = statefulset["spec"]["template"]["spec"]
    (container,) = spec["containers"]
    assert not {"command", "args"} & set(container), "the image's command is run"
    known = {}
    for each in container["env"]:
        if "valueFrom" in each:
            field = each["valueFrom"]["fieldRef"]["fieldPath"]
            known[each["name"]] = {"metadata.namespace": NAMESPACE, ZONE_LABEL: zone}[field]
        else:
            known[each["name"]] = re.sub(r"\$\((\w+)\)", lambda m: known[m[1]], each["value"])
    machine.environment = {**image()["ENV"], **known}
    mounts = {each["name"]: each["mountPath"] for each in container["volumeMounts"]}
    for volume in spec["volumes"]:
        files = secrets[volume["secret"]["secretName"]] if "secret" in volume else {}
        for name, content in files.items():
            machine.write(f"{mounts[volume['name']]}/{name}", content)
    assert machine.environment["FLO_DATA_DIR"].startswith(mounts["data"] + "/")
    return machine


def start(machines):
    nodes = [machine.start(*image()["ENTRYPOINT"]) for machine in machines]
    for machine, node in zip(machines, nodes, strict=True):
        assert node.stdout.readline().startswith("flo node ready"), machine.log()
    return nodes


def create_key(machine, name, right, *options):
    secret = machine.path(machine.environment["FLO_SECRET_FILE"])
    create = ("key", "create", name, "--allow", right, "--secret-file", secret)
    return machine.run("flo", "--host", "localhost:9000", *options, *create).strip()


def expect(status, machine, url, *options):
    curl = (require_program("curl"), "-so", "/dev/null", "-w", "%{http_code}")
    machine.until(*curl, *options, url, printed=lambda text: text == status)


def restart_under_load(net, machines, nodes, key, *arguments):
    writer = net.outside.start("python", "-m", "tests.deploy.writer", *arguments, FLO_KEY=key)
    assert writer.stdout.readline() == "writing\n", net.outside.log()
    for machine, node in reversed(list(zip(machines, nodes, strict=True))):
        node.terminate()
        assert node.wait(PATIENCE_S) == 0, machine.log()
        start([machine])
        machine.until(*READY)
    assert writer.communicate(timeout=PATIENCE_S)[0] == "all counted\n", net.outside.log()


@pytest.mark.parametrize(
    ("variant", "restarted"),
    [("base", 1), *(pytest.param(each, 3, marks=pytest.mark.long) for each in VARIANTS)],
)
def test_the_pods_form_a_cluster_and_restart_unnoticed(net, tmp_path, variant, restarted):
    statefulset = manifests(variant)["StatefulSet", "flo"]
    domain, service = f"{statefulset['spec']['serviceName']}.{NAMESPACE}.svc", "flo-client.shop.svc"
    authority = Authority(tmp_path / "authority")
    files = authority.server(hosts=(service, f"*.{domain}", "localhost"))
    secrets = {
        "flo": {"cluster-secret": SECRET},
        "flo-tls": {"tls.crt": files.certificate.read_bytes(), "tls.key": files.key.read_bytes()},
    }
    trusted = [authority.path] if variant == "tls" else []
    pods = [pod(net, statefulset, n, secrets) for n in range(statefulset["spec"]["replicas"])]

    nodes = start(pods)
    # No name resolves yet.
    pods[0].until(*READY, printed=lambda text: text.startswith("503"))
    pods[0].until(*image()["HEALTHCHECK"])
    for each in pods:
        net.publish(each, f"{each.name}.{domain}")
    net.publish(pods[1], service)
    for each in pods:
        each.until(*READY)

    (container,) = statefulset["spec"]["template"]["spec"]["containers"]
    probe = container["readinessProbe"]["httpGet"]
    scheme = probe.get("scheme", "HTTP").lower()
    url = f"{scheme}://{pods[0].address}:9000{probe['path']}"
    net.outside.until(require_program("curl"), "--fail", "--insecure", url)
    url, trust = f"{scheme}://{service}:9000/metrics", ("--cacert", authority.path)
    expect("401", net.outside, url, *trust)
    tls = ("--tls", "--tls-ca", *trusted) if trusted else ()
    key = create_key(pods[0], "admin", "admin", *tls)
    expect("200", net.outside, url, *trust, "--oauth2-bearer", key)

    status = ("flo", "--host", f"{service}:9000", *tls, "--format", "json", "cluster")
    ports = range(9001, 9005) if variant == "processes" else [9000]
    told = [f'"client_address": "{each.name}.{domain}:{port}"' for each in pods for port in ports]
    net.outside.until(*status, "status", FLO_KEY=key, printed=lambda t: all(a in t for a in told))
    restart_under_load(net, pods[:restarted], nodes[:restarted], key, f"{service}:9000", *trusted)


@pytest.mark.long
def test_a_further_pod_joins(net):
    statefulset, secrets = manifests()["StatefulSet", "flo"], {"flo": {"cluster-secret": SECRET}}
    pods = [pod(net, statefulset, n, secrets, zone=f"zone-{n}") for n in range(4)]
    for each in pods:
        net.publish(each, f"{each.name}.flo.{NAMESPACE}.svc")
    start(pods)
    pods[3].until(*READY)
    status = ("flo", "--host", "localhost:9000", "--format", "json", "cluster", "status")
    told = (f'"client_address": "flo-3.flo.{NAMESPACE}.svc:9000"', '"zone-0"', '"zone-3"')
    key = create_key(pods[3], "admin", "admin")
    pods[0].until(*status, FLO_KEY=key, printed=lambda text: all(each in text for each in told))


class Kubectl:
    """Imitates what the recovery recipe uses. A command in a pod has only that pod's volume."""

    def __init__(self, statefulset, pods):
        self._statefulset, self._pods = statefulset, {each.name: each for each in pods}
        self.nodes = dict(zip(self._pods, start(pods), strict=True))

    def run(self, script):
        for line in re.findall(
            r"^for .*?^done$|^[^\n]+", script.replace("\\\n", ""), re.MULTILINE | re.DOTALL
        ):
            match shlex.split(line):
                case ["kubectl", "patch", "statefulset", "flo", *options]:
                    local = ("--kubeconfig=/dev/null", "patch", "--local", "-f-", "-ojson")
                    kubectl, before = require_program("kubectl"), json.dumps(self._statefulset)
                    self._statefulset = json.loads(
                        output_of(kubectl, *local, *options, input=before)
                    )
                case ["kubectl", "delete", "--now", *names]:
                    self._delete(names)
                case ["kubectl", "rollout", "status", "statefulset/flo"]:
                    for each in self._pods.values():
                        each.until(*READY)
                case _:
                    shell = ("bash", "-o", "pipefail", "-ec", self._exec_function() + line)
                    output_of(*shell, env=shell_environment(), timeout=PATIENCE_S)

    def _delete(self, names):
        (container,) = self._statefulset["spec"]["template"]["spec"]["containers"]
        deleted = [each for name, each in self._pods.items() if f"pod/{name}" in names]
        for each in deleted:
            self.nodes[each.name].terminate()
            self.nodes[each.name].wait(PATIENCE_S)
            if f"pvc/data-{each.name}" in names:
                shutil.rmtree(each.path("/var/lib/flo"))
                each.path("/var/lib/flo").mkdir()
        for each in deleted:
            self.nodes[each.name] = each.start(*container.get("command", image()["ENTRYPOINT"]))

    def _exec_function(self):
        mount = 'mount -t tmpfs none /var/lib; mkdir /var/lib/flo; mount --bind "$0" /var/lib/flo'
        enter = ("unshare", "--mount", "--net", "sh", "-ec", f'{mount}; cd /; exec env "$@"')
        cases = ""
        for name, each in self._pods.items():
            variables = map("=".join, each.environment.items())
            command = shlex.join([*enter, str(each.path("/var/lib/flo")), *variables])
            cases += f'"exec {name} --"*) {command} "${{@:4}}" < /dev/null;; '
            cases += f'"exec -i {name} --"*) {command} "${{@:5}}";; '
        return f'kubectl() {{ case "$*" in {cases} *) exit 64;; esac; }}\n'


@pytest.mark.parametrize("variant", ["base", pytest.param("processes", marks=pytest.mark.long)])
def test_the_manual_restores_three_pods_from_the_last_volume(net, variant):
    statefulset = manifests(variant)["StatefulSet", "flo"]
    secrets = {"flo": {"cluster-secret": SECRET}}
    pods = [pod(net, statefulset, n, secrets, zone=f"zone-{n}") for n in range(3)]
    for each in pods:
        net.publish(each, f"{each.name}.flo.{NAMESPACE}.svc")
    kubectl = Kubectl(statefulset, pods)
    pods[0].until(*READY)
    key, flo = create_key(pods[0], "admin", "admin"), ("flo", "--host", "localhost:9000")
    pods[0].until(*flo, "kv", "set", "greeting", "hello", FLO_KEY=key)
    pods[0].run(*flo, "cluster", "wait", FLO_KEY=key)
    for name in ("flo-1", "flo-2"):
        kubectl.nodes[name].terminate()

    for script in recipe("Kubernetes"):
        kubectl.run(script)

    pods[0].run(*flo, "cluster", "wait", FLO_KEY=key)
    kubectl.nodes["flo-0"].terminate()
    kubectl.nodes["flo-0"].wait(PATIENCE_S)
    assert pods[2].until(*flo, "kv", "get", "greeting", FLO_KEY=key).strip() == "hello"


@pytest.mark.long
def test_the_services_of_compose_form_a_cluster_that_prometheus_may_scrape(net):
    services = compose()["services"]
    prometheus = services.pop("prometheus")
    machines = []
    for name, service in services.items():
        machines.append(machine := net.add(service["hostname"]))
        machine.environment = {**image()["ENV"], **service["environment"]}
        (secret,) = service["secrets"]
        machine.write(f"/run/secrets/{secret}", SECRET)
        net.publish(machine, name)
    nodes = start(machines)
    for machine, service in zip(machines, services.values(), strict=True):
        machine.until(*service["healthcheck"]["test"][1:])

    (job,) = yaml.safe_load((DEPLOY / "prometheus" / "compose.yml").read_text())["scrape_configs"]
    assert job["authorization"]["credentials_file"] == f"/run/secrets/{prometheus['secrets'][0]}"
    reader = create_key(machines[0], "prometheus", "read")
    for target in job["static_configs"][0]["targets"]:
        url = f"http://{target}/metrics"
        expect("401", net.outside, url)
        expect("200", net.outside, url, "--oauth2-bearer", reader)

    key = create_key(machines[0], "admin", "admin")
    restart_under_load(net, machines, nodes, key, ",".join(f"{name}:9000" for name in services))
