"""The same order on Restate, with its id as the workflow's."""
# mypy: disable-error-code="import-not-found, untyped-decorator"

from typing import Any

import restate

orders = restate.Workflow("orders")


async def call(action: str, order: str) -> str:
    return f"{action} {order}"


@orders.main()
async def run(context: restate.WorkflowContext, _envelope: dict[str, Any]) -> dict[str, str]:
    order = context.key()
    await context.run_typed("reserve", call, action="reserve", order=order)
    receipt = await context.run_typed("charge", call, action="charge", order=order)
    await context.run_typed("mail", call, action="mail", order=order)
    return {"receipt": receipt}


app = restate.app([orders])
