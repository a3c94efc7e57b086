import functions_framework
from effects import Order, note
from pushonce import dead_letter, once


@once
def orders(data: Order, step):
    if data.id in ("refused", "rejected"):
        return "", 500, dead_letter("no such article") if data.id == "rejected" else {}
    step.do("charge", lambda _: note(data, "charge"))
    step.do("mail", lambda _: note(data, "mail"))
    return None


@functions_framework.http
@once
def http(request, data: Order, step):
    assert request.path == "/orders"
    return orders.__wrapped__(data, step)


event = functions_framework.cloud_event(orders)
