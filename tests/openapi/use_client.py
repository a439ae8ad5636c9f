"""Writes and reads a key with the generated client."""

import base64
import io

from consul_client import Client
from consul_client.api.key_value_store import kv_get, kv_put
from consul_client.types import File

client = Client("http://127.0.0.1:8500")
assert kv_put.sync("app/color", client=client, body=File(io.BytesIO(b"blue")), flags=7) is True
[entry] = kv_get.sync("app/color", client=client)
assert (entry.key, base64.b64decode(entry.value), entry.flags) == ("app/color", b"blue", 7)
assert kv_get.sync("app/", client=client, keys=True) == ["app/color"]
assert kv_get.sync_detailed("missing", client=client).status_code == 404
print("The generated client wrote and read a key.")
