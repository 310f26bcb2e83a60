"""A SQL projection that counts events by key, through plain JSON as the JavaScript SDK sends it."""

from tests.ironflow.kit import call

TABLE = "CREATE TABLE proj_sums (k TEXT PRIMARY KEY, n INTEGER)"
ADD = "INSERT INTO proj_sums VALUES (:data.k, 1) ON CONFLICT (k) DO UPDATE SET n = n + 1"


def ask(http, method, status=200, /, **body):
    answer = http.post(f"/ironflow.v1.ProjectionService/{method}", json=body)
    assert answer.status_code == status, (body, answer.text)
    return answer.json()


def create(http, table=TABLE, handler=ADD, *, name="sums", status=200):
    fields = {"table_sql": table, "event_handlers": {"add": handler}, "events": ["add"]}
    return ask(http, "CreateSQLProjection", status, name=name, **fields)


def add(http, *keys):
    return [call(http, "Trigger", event="add", data={"k": each})["eventId"] for each in keys]


def rows(http, name="sums", **fields):
    found = ask(http, "QuerySQLProjection", name=name, **fields)
    return dict(each["typedValues"] for each in found.get("rows", ()))


def status(http):
    return ask(http, "GetProjectionStatus", name="sums")
