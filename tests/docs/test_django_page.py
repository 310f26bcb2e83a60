"""The wrapper of docs/functions/django-and-fastapi.md lets jobs outlive a broken connection."""

import subprocess
import sys

from tests.docs.pages import ROOT, blocks

PAGE = ROOT / "docs" / "functions" / "django-and-fastapi.md"

# Django's settings are global, so this needs its own process. One thread stands for a worker's
# thread, and closing the connection below Django for a restart of the database.
PROGRAM = """
import worker
from django.db import Error, connection
from background import with_database

def query():
    with connection.cursor() as cursor:
        cursor.execute("select 1")

def outcome(job):
    try:
        job()
    except Error:
        return "failed"
    return "ok"

query()
connection.connection.close()
print(outcome(query), outcome(query), outcome(with_database(query)))
"""


def test_a_wrapped_job_replaces_a_broken_connection(tmp_path):
    for block in blocks(PAGE):
        name = block.text.partition("\n")[0].removeprefix("# ")
        if name.endswith(".py"):
            (tmp_path / name).write_text(block.text)
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.stdout == "failed failed ok\n", done.stderr
