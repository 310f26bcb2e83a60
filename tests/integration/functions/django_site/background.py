from flo import App
from flo.sync import FloClient

app = App("site", edition=2)
client = FloClient.from_env(timeout_ms="50s")
