import json

from django.db import transaction
from django.http import JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views.decorators.http import require_POST

from flo.django import start_on_commit
from shop.background import client
from shop.models import Order
from shop.tasks import fulfil, send_receipt


@require_POST
@transaction.atomic
def create_order(request):
    order = Order.objects.create(item=json.loads(request.body)["item"])
    start_on_commit(client, fulfil, order.pk, key=str(order.pk))
    transaction.on_commit(lambda: send_receipt.enqueue(order.pk))
    return JsonResponse({"id": order.pk}, status=201)


def read_order(request, order_id):
    order = get_object_or_404(Order, pk=order_id)
    return JsonResponse({"done": sorted(each.what for each in order.progress_set.all())})


urlpatterns = [path("orders", create_order), path("orders/<int:order_id>", read_order)]
