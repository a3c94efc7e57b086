from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Annotated

from effects import PAGE, Order, note
from fastapi import Depends, FastAPI, Response
from fastapi.responses import HTMLResponse, JSONResponse
from pushonce import AsyncSteps, dead_letter, once

app = FastAPI(exception_handlers={ConnectionError: lambda *_: JSONResponse({"ok": False})})


@app.post("/orders")
@once
async def orders(data: Order, step: AsyncSteps, event: Annotated[str, Depends(lambda: "mail")], response: Response):
    if data.id == "refused":
        response.status_code = 500
        return
    if data.id == "rejected":
        response.headers.update(dead_letter("no such article"))
        return
    if data.id == "bare-rejection":
        return dead_letter("no such article")
    if data.id == "shared-name":
        await step.batch("parcel", "ab", lambda *_: step.do("label", lambda _: 1), key=str)
        return
    if data.id == "fan-out":
        mails = step.batch("mail", "abc", lambda *_: asyncio.sleep(1), key=str)
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(mails, 0.1)
        return
    await step.do("charge", lambda _: note(data, "charge"))
    # The missing `await` is deliberate.
    step.do(event, lambda _: note(data, event))


@app.post("/{path}")
def page(path: str):
    return HTMLResponse(PAGE)
