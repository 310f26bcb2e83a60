from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_GET, require_POST

from flo.django import get_client, ready
from mysite.tasks import send_mail

SUM_MAX = 200_000_000


@require_POST
def add_note(request):
    appended = get_client().stream.append("notes", {"text": request.body.decode()})
    return JsonResponse({"id": str(appended.id)}, status=201)


@require_POST
def start_mail(request):
    run = get_client().start(send_mail, request.body.decode())
    return JsonResponse({"run": run.id}, status=202)


@require_GET
def first_page(request, stream):
    page = get_client().stream.read(stream)
    return JsonResponse({stream: [record.json()["text"] for record in page.records]})


@require_GET
def busy(request, count):
    """Holds the GIL for up to seconds, so no other thread of this process runs."""
    return JsonResponse({"sum": sum(range(min(count, SUM_MAX)))})


urlpatterns = [
    path("ready", ready),
    path("notes", add_note),
    path("notes/list", first_page, {"stream": "notes"}),
    path("mails", start_mail),
    path("mails/list", first_page, {"stream": "mails"}),
    path("sum/<int:count>", busy),
]
