import os

import django

SECRET_KEY = "for this example only"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
ROOT_URLCONF = "shop.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["shop"]
if django.VERSION < (6,):
    INSTALLED_APPS.append("django_tasks")

DATABASES = {
    "default": {
        # PostgreSQL's own variables give the rest: PGHOST, PGPORT, PGUSER and PGPASSWORD.
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ.get("PGDATABASE", "shop"),
        "CONN_MAX_AGE": 600,
        "CONN_HEALTH_CHECKS": True,
    }
}
TASKS = {
    "default": {
        "BACKEND": "flo.django.tasks.FloBackend",
        "OPTIONS": {"app": "shop.background.app", "client": "shop.background.client"},
    }
}
