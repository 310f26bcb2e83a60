from django.db import models


class Order(models.Model):
    item = models.TextField()


class Progress(models.Model):
    """Something that was done for an order. The constraint makes a repeated job harmless."""

    order = models.ForeignKey(Order, models.CASCADE)
    what = models.TextField()

    class Meta:
        db_table = "progress"
        unique_together = ("order", "what")
