"""Django's tasks framework: `django.tasks` from Django 6 on, or its backport `django_tasks`."""

import sys
from importlib import import_module

import django

_PACKAGE = (
    "django_tasks" if "django_tasks" in sys.modules or django.VERSION < (6,) else "django.tasks"
)

base = import_module(f"{_PACKAGE}.base")
backends = import_module(f"{_PACKAGE}.backends.base")
exceptions = import_module(f"{_PACKAGE}.exceptions")
signals = import_module(f"{_PACKAGE}.signals")
