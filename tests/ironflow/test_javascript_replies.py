"""Replies as the JavaScript SDKs read them: plain JSON, by the names that their pages show."""

import pytest

NODE = {"user-agent": "node"}
BROWSER = {"user-agent": "Mozilla/5.0"}
GENERATED = {"connect-protocol-version": "1"}


def ask(http, method, body, headers=NODE):
    answer = http.post(f"/ironflow.v1.{method}", json=body, headers=headers)
    assert answer.status_code == 200, answer.text
    return answer.json()


def started(http, data):
    ask(http, "IronflowService/RegisterFunction", {"id": "f", "triggers": [{"event": "go"}]})
    return ask(http, "IronflowService/Trigger", {"event": "go", "data": data})["runIds"][0]


@pytest.mark.parametrize("value", [[1, 2], "text", 0, False])
def test_a_payload_that_is_no_object_is_in_the_field_that_its_client_reads(http, value):
    run = started(http, value)

    def input_for(headers):
        found = ask(http, "IronflowService/GetRun", {"id": run}, headers)
        return {name: found[name] for name in ("input", "inputValue") if name in found}

    for plain in (NODE, BROWSER):
        assert input_for(plain) == {"input": value, "inputValue": value}
    for strict in ({}, NODE | GENERATED, BROWSER | GENERATED):
        assert input_for(strict) == {"inputValue": value}
