"""A schemathesis check: a healthy agent responds 500 only to reject a request in a documented way."""

import schemathesis


@schemathesis.check
def documented_rejection(ctx, response, case):
    if response.status_code == 500:
        texts = case.operation.definition.raw.get("x-rejections", [])
        assert any(text in response.text for text in texts), "rejections.txt lacks this 500"
