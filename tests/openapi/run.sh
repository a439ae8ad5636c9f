#!/bin/sh
# Tests the OpenAPI document against a dev agent, in a network namespace that has only loopback.
# Usage: run.sh CONSUL_BINARY [DOCUMENT]
set -eu
[ "${1:?pass the path of the consul binary}" = --isolated ] || exec unshare -rn "$0" --isolated "$@"
ip link set lo up
here=$(dirname "$(realpath "$0")")
url=http://127.0.0.1:8500
work=$(mktemp -d)
"$2" agent -dev -config-file "$here/agent.hcl" >"$work/agent.log" &
agent=$!
trap 'kill $agent; rm -r "$work"' EXIT

export no_proxy=127.0.0.1
curl -fs --retry 20 --retry-delay 1 --retry-all-errors -o /dev/null "$url/v1/acl/list?token=root"
if [ $# -gt 2 ]; then cat "$3"; else curl -fsS $url/v1/openapi.json; fi >"$work/openapi.json"
cd "$work"

echo '{"content_type_overrides": {"application/x-gzip": "application/octet-stream"}, "post_hooks": []}' >client.json
openapi-python-client generate --path openapi.json --config client.json --meta none \
    --output-path consul_client --fail-on-warning
PYTHONPATH=. python3 "$here/use_client.py"

# `agent.hcl` explains most exclusions; the response of `monitor` never ends.
export PYTHONPATH="$here" PYTHONDONTWRITEBYTECODE=1 SCHEMATHESIS_HOOKS=server_errors
schemathesis --config-file "$here/schemathesis.toml" run openapi.json --url $url -H 'X-Consul-Token: root' \
    --exclude-path-regex '^/v1/agent/(leave|join|force-leave|monitor)' \
    --checks documented_rejection,status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance \
    --phases examples,coverage,fuzzing,stateful --mode all --continue-on-failure \
    --max-examples "${EXAMPLES:-10}" --seed 1 --no-shrink --suppress-health-check all
