"""The shop as a Celery application."""

import shop
from celery import Celery

app = Celery(broker="redis://127.0.0.1", backend="file:///run/results")
app.task(name="perform")(shop.perform)
