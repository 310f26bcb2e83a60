"""The command and environment of the containers, run on machines of their own."""

import re

import pytest
import yaml

from tests.access.certificates import Authority
from tests.deploy.kit import DEPLOY, PATIENCE_S, compose, image, manifests
from tests.deploy.machines import network
from tests.support.prerequisites import require_program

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
