"""Calls of Ironflow's entity streams."""

from ironflow.rpc import v1

from tests.ironflow.kit import request


def streams(http, method, status=200, /, **body):
    answer = http.post(f"/ironflow.v1.EntityStreamService/{method}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


def appending(entity="o1", name="changed", **fields):
    given = {"entity_type": "order", "expected_version": -1} | fields
    return request(v1.AppendEventRequest, entity_id=entity, event_name=name, **given)
