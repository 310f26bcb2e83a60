from flo import App
from flo.sync import FloClient

app = App("django-shop", edition=2)
client = FloClient.from_env()
