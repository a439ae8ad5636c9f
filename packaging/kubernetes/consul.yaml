# Three servers and the snapshot agent, in a cluster with its own authority (docs/guides/production.md).
# Name your copy of the image below, and then:
#
#   kubectl create namespace consul && kubectl -n consul apply -f consul.yaml
#   admin() { kubectl -n consul exec consul-0 -- dash -c ". /consul/data/admin.env && consul $*"; }
#
# When consul-0 is ready, give the others a join token. It also keeps consul-0 from ever making a second cluster, so
# don't delete it. A server that has lost its volume needs a new one in the same secret.
#
#   admin join-token create -server -uses=2 -address=consul-servers > token
#   kubectl -n consul create secret generic consul-join --from-file=token
#
# The snapshot agent starts once it has its token, the authority, a recipient from `consul keygen -snapshot`, and a store:
#
#   kubectl -n consul exec consul-0 -- dash -c 'while read -r l; do echo "$l"; done < /consul/data/identity/ca.pem' > ca.pem
#   admin acl token create -templated-policy=builtin/snapshot-agent | awk '/^SecretID/ { print $2 }' > token
#   kubectl -n consul create secret generic consul-snapshot --from-file=token --from-file=ca.pem \
#     --from-literal=RECIPIENT=age1... --from-literal=BUCKET=... --from-literal=AWS_REGION=... \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#
# After the loss of all volumes, delete the secret consul-join, and add -restore=STORE -identity=FILE to the agent of
# consul-0 alone, with the store's credentials and the key from secrets. Then create consul-join as above, and remove
# the flags and the key (docs/guides/recover.md).
#
# Updates and drains wait until the other servers are ready. Deleting a pod doesn't, so ask first:
#
#   admin operator can-stop consul-1 -wait=5m && kubectl -n consul delete pod consul-1
apiVersion: v1
kind: Service
metadata:
  name: consul-servers
spec:
  clusterIP: None
  # Servers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: consul, component: server}
  ports:
    - {name: rpc, port: 8300}
    - {name: gossip-tcp, port: 8301}
    - {name: gossip-udp, port: 8301, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: consul
spec:
  # A session belongs to the node of one agent.
  sessionAffinity: ClientIP
  selector: {app: consul, component: server}
  ports:
    - {name: https, port: 8501}
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
---
# Forward the domain to this service. Without a quorum no server is ready, but each still answers from its own state.
apiVersion: v1
kind: Service
metadata:
  name: consul-dns
spec:
  publishNotReadyAddresses: true
  selector: {app: consul, component: server}
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: consul
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: consul, component: server}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: consul
spec:
  serviceName: consul-servers
  replicas: 3
  # After an outage, no server is ready before a second one runs.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: consul, component: server}
  template:
    metadata:
      labels: {app: consul, component: server}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set CONSUL_* variables for the services above.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsUser: 100
        runAsGroup: 1000
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: consul, component: server}
      containers:
        - name: consul
          image: consul-rs:0.5.0
          args:
            - dash
            - -c
            - |
              entry=-join-token-file=/consul/join/token
              if [ "$POD_NAME" = consul-0 ] && [ ! -s /consul/join/token ]; then entry=-init; fi
              exec consul _entrypoint agent -server "$entry" -node="$POD_NAME" -bind="$POD_IP" -client=0.0.0.0 \
                -retry-join=consul-servers -retry-interval=2s -ui
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: rpc, containerPort: 8300}
            - {name: https, containerPort: 8501}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # A server listens only once it has its join token.
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/status/leader}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/status/leader}
            timeoutSeconds: 5
            failureThreshold: 6
          # A server is ready when it votes and has caught up. Updates and evictions of the others wait for that.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/agent/ready}
            periodSeconds: 2
            timeoutSeconds: 4
          volumeMounts:
            - {name: data, mountPath: /consul/data}
            - {name: join, mountPath: /consul/join, readOnly: true}
      volumes:
        - name: join
          secret: {secretName: consul-join, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: consul-snapshot
spec:
  # One saves, and the other waits for its lock.
  replicas: 2
  selector:
    matchLabels: {app: consul, component: snapshot}
  template:
    metadata:
      labels: {app: consul, component: snapshot}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsUser: 100
        runAsGroup: 1000
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: snapshot
          image: consul-rs:0.5.0
          args: [snapshot, agent, -continuous, "-encrypt-to=$(RECIPIENT)", "-aws-s3-bucket=$(BUCKET)", "-aws-s3-region=$(AWS_REGION)"]
          envFrom:
            - secretRef: {name: consul-snapshot}
          env:
            - {name: CONSUL_HTTP_ADDR, value: "https://consul:8501"}
            - {name: CONSUL_TLS_SERVER_NAME, value: server.dc1.consul}
            - {name: CONSUL_CACERT, value: /consul/secret/ca.pem}
            - {name: CONSUL_HTTP_TOKEN_FILE, value: /consul/secret/token}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /consul/secret, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - name: secret
          secret: {secretName: consul-snapshot}
        - name: scratch
          emptyDir: {}
