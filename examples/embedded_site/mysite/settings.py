import os

SECRET_KEY = "for this example only"
ALLOWED_HOSTS = os.environ.get("SITE_HOSTS", "localhost,127.0.0.1").split(",")
ROOT_URLCONF = "mysite.urls"
MIDDLEWARE = ["flo.django.open_at_startup"]

# The arguments of FloClient.open. Without SITE_CLUSTER the instance works alone.
FLO_EMBEDDED = {
    "directory": os.environ.get("SITE_DATA", "data"),
    "cluster": os.environ.get("SITE_CLUSTER"),
    "id": int(os.environ["SITE_ID"]) if "SITE_ID" in os.environ else None,
    "secret_file": os.environ.get("SITE_SECRET_FILE"),
    # A request waits while its node restarts. gunicorn kills a worker after 30 s.
    "timeout_ms": 25_000,
}

# Without DEBUG, Django would only send errors by mail.
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "loggers": {"django.request": {"handlers": ["stderr"]}},
}
