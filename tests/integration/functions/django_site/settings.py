"""A Django project for test_django.py. Its programs run in a directory for the database."""

import django

INSTALLED_APPS = ["notes"] + ["django_tasks"] * (django.VERSION < (6,))
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
TASKS = {
    "default": {
        "BACKEND": "flo.django.tasks.FloBackend",
        "QUEUES": ["default", "mail"],
        "OPTIONS": {"app": "background.app", "attempts": 2, "backoff": "10ms"},
    }
}
