import os
from hashlib import sha256

from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import transaction
from django.http import HttpResponse, HttpResponseRedirect, JsonResponse
from django.urls import path
from pushonce import Steps, dead_letter, require_guard
from shop import REASON, Order

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{os.environ['LEDGER']}/django.db"}},
    LOGGING_CONFIG=None,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
)


def login(request):
    request.session["user"] = request.POST["user"]
    return HttpResponseRedirect("/")


def upload(request):
    return JsonResponse({"user": request.session["user"], "sha256": sha256(request.FILES["file"].read()).hexdigest()})


def orders(request, kind):
    require_guard(request.headers)
    order = Order(request.body)
    if order.id == "rejected":
        return HttpResponse(headers=dead_letter(REASON))
    if order.id == "atomic":
        with transaction.atomic():
            Steps(request.headers).do("charge", order.charge)
    elif order.id.endswith("async"):
        # This is how Django runs an async view under WSGI.
        async_to_sync(order.fulfil_async)(request.headers)
    else:
        order.fulfil(request.headers)
    return HttpResponse()


urlpatterns = [path("login", login), path("upload", upload), path("orders/<kind>", orders)]
app = get_wsgi_application()
