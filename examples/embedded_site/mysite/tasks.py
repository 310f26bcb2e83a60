import os

from flo import App
from flo.django import get_client

app = App("embedded-site", edition=2)


@app.function
def send_mail(text: str) -> None:
    """A stream stands in for the mail server. A job runs again if its process dies."""
    get_client().stream.append("mails", {"text": text, "pid": os.getpid()})
