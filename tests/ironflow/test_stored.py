"""What 0.7.0 has stored for this API still serves it. Never write its file anew.

`write` has made the file, by `flo export`. The test reads nothing that expires soon.
"""

import subprocess
import sys
from pathlib import Path

import httpx

from tests.ironflow.conftest import TIMEOUT_S, BoundClient, running_node
from tests.ironflow.kit import Poller, call, done
from tests.ironflow.stores_kit import value_of

FILE = Path(__file__).parents[1] / "data" / "ironflow-0.7.0.jsonl"
KEY = "the key under which 0.7.0 has sealed a secret"


def write(http, client):
    triggers = [{"event": "go", "expression": "event.data.id > 0"}]
    definition = {"triggers": triggers, "secrets": ["TOKEN"], "retry": {"initialDelayMs": 1}}
    call(http, "RegisterFunction", id="f", recordingRetention="forever", **definition)
    client.secrets_create({"name": "TOKEN", "value": "s3"}, x_ironflow_environment_id="default")
    client.kv_buckets({"name": "b", "history": 2})
    for number in range(3):
        client.kv_update_buckets_keys("b", "k", number)
    client.config_create("app", {"a": 1})
    call(http, "Trigger", event="go", data={"id": 7}, metadata={"m": 1}, version=2)
    poller = Poller(http, "f")
    job = poller.job()
    poller.put(job, status="failed", steps=[done(job, "a", [1])], error={"retryable": True})
    job, wanted = poller.job(), {"event": "paid", "match": "data.id", "timeout": "3650d"}
    wait = {"type": "wait_for_event", "step_id": f"{job['run_id']}:b:0", "event_filter": wanted}
    poller.put(job, status="yielded", **{"yield": wait}).raise_for_status()


def flo(node, *arguments):
    command = [sys.executable, "-m", "flo", "--host", node.endpoint]
    subprocess.run([*command, *arguments], check=True, capture_output=True)


def test_functions_runs_buckets_config_and_secrets_of_0_7_0(tmp_path):
    with (
        running_node(tmp_path, encryption_key=KEY) as node,
        httpx.Client(base_url=node.url, timeout=TIMEOUT_S, trust_env=False) as http,
    ):
        flo(node, "import", str(FILE))
        client = BoundClient(node.url, "default")
        assert value_of(client.kv_get_buckets_keys("b", "k")) == 2
        assert client.config_get("app")["data"] == {"a": 1}
        assert call(http, "Trigger", event="go", data={"id": 0})["runIds"] == []
        call(http, "Trigger", event="paid", data={"id": 7})
        job = Poller(http, "f").job()
        assert (job["attempt"], job["context"]) == (2, {"secrets": {"TOKEN": "s3"}})
        event, (step, wait) = job["event"], job["completed_steps"]
        assert (event["data"], event["metadata"], event["version"]) == ({"id": 7}, {"m": 1}, 2)
        assert (step["output"], wait["output"]["name"]) == ([1], "paid")
        assert len(call(http, "Trigger", event="go", data={"id": 1})["runIds"]) == 1
