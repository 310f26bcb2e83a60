"""The timer and the CronJob: their commands, and the size of the volumes."""

import re
import shlex

import pytest

from cluster.config.node import NodeConfig
from tests.deploy.kit import DEPLOY, ROOT, image, manifests
from tests.deploy.machines import network

SERVICE = DEPLOY / "systemd" / "flo-backup.service"


def job_pod():
    return manifests("backup")["CronJob", "flo-backup"]["spec"]["jobTemplate"]["spec"]["template"]


def of_cronjob():
    (container,) = job_pod()["spec"]["containers"]
    assert container["command"] == ["sh", "-ec"], "a failed command must fail the job"
    variables = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    variables["FLO_HOST"] = variables["FLO_HOST"].replace("$(NAMESPACE)", "shop")
    return container["args"][0].splitlines(), image()["ENV"] | variables


def of_service():
    text = SERVICE.read_text()
    variables = dict(re.findall(r"^Environment=(\w+)=(.*)", text, re.MULTILINE))
    return re.findall(r"^ExecStart=/opt/flo/bin/(.*)", text, re.MULTILINE), variables


@pytest.mark.nightly
@pytest.mark.parametrize("source", [of_cronjob, of_service])
def test_the_commands_make_a_backup_and_replay_it(source, tmp_path):
    commands, variables = source()
    with network(tmp_path) as net:
        node, job = net.add("node"), net.add("job")
        host = variables["FLO_HOST"].partition(":")[0]
        net.publish(node, host)
        node.write("/secret", b"0123456789abcdef" * 4)
        own = {"FLO_SECRET_FILE": "/secret", "FLO_ADVERTISE": f"{host}:9000"}
        node.environment = image()["ENV"] | own
        assert node.start("flo", "node").stdout.readline().startswith("flo node ready"), node.log()
        create = ("key", "create", "backup", "--allow", "admin")
        key = node.until("flo", *create, "--secret-file", node.path("/secret"))
        job.write(variables["FLO_KEY_FILE"], key.encode())
        job.environment = variables
        printed = [
            job.run(*(job.path(word) if word[0] == "/" else word for word in shlex.split(each)))
            for each in commands
        ]
    assert printed[0].startswith("backed up")
    assert "replayed, and equal to the nodes' states at 1 " in printed[1]


def test_no_service_leads_clients_to_the_job():
    labels = job_pod()["metadata"]["labels"].items()
    assert not manifests()["Service", "flo-client"]["spec"]["selector"].items() <= labels


def test_the_volumes_fit_the_data_that_the_manual_advises():
    def gib(text):
        return int(text.removesuffix("Gi")) << 30

    def claimed(claim):
        return gib(claim["spec"]["resources"]["requests"]["storage"])

    def tmp(pod):
        return next(each for each in pod["spec"]["volumes"] if each["name"] == "tmp")

    manual = (ROOT / "docs" / "operate" / "backup.md").read_text()
    advised = re.search(r"at most (\d+) GB of data per partition", manual)
    data = int(advised[1]) * 10**9 * NodeConfig("data").partition_count
    nodes = manifests()["StatefulSet", "flo"]["spec"]
    # The states, their snapshots, the log, and files that were moved aside after damage.
    assert claimed(nodes["volumeClaimTemplates"][0]) > 3.5 * data
    assert "medium" not in tmp(nodes["template"])["emptyDir"]
    assert gib(tmp(nodes["template"])["emptyDir"]["sizeLimit"]) > data
    assert claimed(tmp(job_pod())["ephemeral"]["volumeClaimTemplate"]) > data
    days = int(re.search(r"--keep (\d+)d", of_cronjob()[0][0])[1])
    assert claimed(manifests("backup")["PersistentVolumeClaim", "flo-backup"]) > (days + 3) * data
