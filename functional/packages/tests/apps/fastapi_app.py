from hashlib import sha256
from typing import Annotated

from fastapi import BackgroundTasks, Cookie, FastAPI, Form, Request, Response, UploadFile
from fastapi.responses import RedirectResponse
from pushonce import StepFailed, Steps, dead_letter, require_guard
from shop import REASON, Order

app = FastAPI()


@app.post("/login")
def login(user: Annotated[str, Form()]):
    response = RedirectResponse("/", 302)
    response.set_cookie("user", user)
    return response


@app.post("/upload")
async def upload(file: UploadFile, user: Annotated[str, Cookie()]):
    return {"user": user, "sha256": sha256(await file.read()).hexdigest()}


@app.post("/orders/{kind}")
async def orders(request: Request, background: BackgroundTasks):
    require_guard(request.headers)
    order = Order(await request.body())
    if order.id == "rejected":
        return Response(headers=dead_letter(REASON))
    if order.id == "background":
        return background.add_task(charge_late, order, Steps(request.headers))
    await order.fulfil_async(request.headers)


def charge_late(order, step):
    order.wait_for("resume")
    try:
        step.do("late-charge", order.charge)
    except StepFailed:
        order.note("refused")
