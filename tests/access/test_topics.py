"""The client's calls for topics, groups and webhooks need the permissions of Ironflow's."""

import pytest

from flo import UnauthorizedError, Webhook
from flo.sync import FloClient
from tests.ironflow.keys_kit import closed, fresh

__all__ = ["closed"]


@pytest.mark.parametrize("closed", ["inline"], indirect=True)
def test_a_key_of_one_namespace_reads_or_also_writes(closed):
    env, hook, endpoint = fresh(), Webhook("stripe", secret="s"), closed.served.endpoint
    writes = [
        lambda client: client.subscription_groups.create("g", "topic:a"),
        lambda client: client.publish("a", 1, key="k"),
        lambda client: next(client.subscribe("topic:a", group="g")),
        lambda client: client.subscription_groups.update("g", attempts=9),
        lambda client: client.receive_webhook(hook, b"{}", hook.sign(b"{}")),
    ]
    with (
        FloClient(endpoint, namespace=env, key=closed.key("write", env)) as writer,
        FloClient(endpoint, namespace=env, key=closed.key("read", env)) as reader,
    ):
        for write in writes:
            with pytest.raises(UnauthorizedError):
                write(reader)
            write(writer)
        assert next(reader.subscribe("topic:a", filter="data == 1", after=0)).data == 1
        assert [each.attempts for each in reader.subscription_groups.list()] == [9]
        with pytest.raises(UnauthorizedError):
            reader.subscription_groups.delete("g")
        with pytest.raises(UnauthorizedError):
            writer.with_namespace(fresh()).publish("a")
