# shellcheck shell=bash
# `consul setup join` with a lasting token tests a bucket with the service's variables.
consul setup secrets -address=127.0.0.1
mkdir s1.d
echo 'addresses { https = "127.0.0.1" }' > s1.d/own.hcl
printf '%s\n' "AWS_S3_ENDPOINT=$ENDPOINT" AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret > s1.d/consul.env

# set_up FLAG...
set_up() { consul setup join -node=s1 -bind=127.0.0.1 -config-dir=s1.d -data-dir=s1 "$@" server.token; }

fails "secret access key doesn't match" set_up -dry-run -backup=s3://denied/prod
prints 'have passed' set_up -dry-run -backup=s3://plain/prod
[ ! -e s1.d/setup.hcl ]

# The bucket may work a moment later, so the machine is set up.
prints "^Warning: the service can't use a store: .*secret access key" set_up -backup=s3://denied/prod
prints s3://denied/prod cat s1.d/setup.hcl
set_up -backup=s3://plain/prod > said 2>&1
fails '' grep -E "can't use a store|conditional create" said

prints 'would fail: s3://plain/prod has no conditional create' \
  set_up -backup=s3://plain/prod -recover-after=2m -identity=recovery.key
