# Three servers in a cluster with its own authority, which back themselves up (docs/reference/packages.md).
# Name your copy of the image below. Make a key, keep it outside of Kubernetes, and name the store:
#
#   consul keygen -snapshot -save-secret=recovery.key
#   kubectl create namespace consul
#   kubectl -n consul create secret generic consul-backup --from-literal=STORE=s3://bucket/prod --from-literal=RECIPIENT=age1... \
#     --from-literal=AWS_REGION=... --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl -n consul apply -f consul.yaml
#
# When consul-0 is ready, save the management token, since only its volume has it:
#
#   kubectl -n consul exec consul-0 -- dash -c '. /consul/data/admin.env && echo "$CONSUL_HTTP_TOKEN"' > admin.token
#   admin() { kubectl -n consul exec -i svc/consul -- dash -ac 'read -r CONSUL_HTTP_TOKEN; consul "$@"' - "$@" < admin.token; }
#
# Then give the others a join token. It also keeps consul-0 from ever making a second cluster, so don't delete it.
# A server that has lost its volume needs a new one in the same secret.
#
#   admin join-token create -server -uses=2 -address=consul-servers > token
#   kubectl -n consul create secret generic consul-join --from-file=token
#   admin snapshot status
#
# After the loss of all volumes, give consul-0 the key (docs/guides/recover.md). When it is ready, delete that secret,
# and replace consul-join as above.
#
#   kubectl -n consul create secret generic consul-restore --from-file=recovery.key && kubectl -n consul delete pod consul-0
#
# Drains wait until the other servers are ready. Deleting a pod doesn't, so ask first. A change of this file restarts no pod,
# so delete each in turn after you apply it. Begin with a pod that is not ready, if there is one:
#
#   for pod in consul-2 consul-1 consul-0; do
#     admin operator can-stop $pod -wait=5m && kubectl -n consul delete pod $pod || break
#   done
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
  # With Parallel, a rolling update would stop a server while another is down. The null removes the default of an existing set.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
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
          image: consul-rs:0.8.0
          args:
            - dash
            - -c
            - |
              if [ "$POD_NAME" = consul-0 ] && [ -s /consul/restore/recovery.key ]; then
                set -- -init -restore="$STORE" -identity=/consul/restore/recovery.key
              elif [ "$POD_NAME" = consul-0 ] && [ ! -s /consul/join/token ]; then
                set -- -init -backup="$STORE" -backup-encrypt-to="$RECIPIENT"
              else
                set -- -join-token-file=/consul/join/token
              fi
              # Clients that ask the service `consul` find its names in the certificate.
              service=consul.$NAMESPACE
              names="\"consul\", \"$service\", \"$service.svc\", \"$service.svc.cluster.local\""
              exec consul _entrypoint agent -server "$@" -node="$POD_NAME" -bind="$POD_IP" -client=0.0.0.0 \
                -retry-join=consul-servers -retry-interval=2s -ui -hcl="auto_encrypt { dns_san = [$names] }" \
                -hcl="dual_stack = true"
          envFrom:
            - secretRef: {name: consul-backup}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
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
          # A server is ready when it votes and has caught up. Evictions of the others wait for that.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/agent/ready}
            periodSeconds: 2
            timeoutSeconds: 4
          volumeMounts:
            - {name: data, mountPath: /consul/data}
            - {name: tmp, mountPath: /tmp}
            - {name: join, mountPath: /consul/join, readOnly: true}
            - {name: restore, mountPath: /consul/restore, readOnly: true}
      volumes:
        # Commands that read a backup keep its state here.
        - name: tmp
          emptyDir: {}
        - name: join
          secret: {secretName: consul-join, optional: true}
        - name: restore
          secret: {secretName: consul-restore, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
