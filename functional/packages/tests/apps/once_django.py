from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from effects import PAGE, Order, note
from pushonce import once

settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test", MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"]
)


@once
def orders(data: Order, step):
    step.do("charge", lambda _: note(data, "charge"))
    step.do("mail", lambda _: note(data, "mail"))


def handler500(request):
    return JsonResponse({"ok": False})


urlpatterns = [path("orders", orders), path("<path>", csrf_exempt(lambda request, path: HttpResponse(PAGE)))]
app = get_wsgi_application()
