# Three servers with the same settings, in a cluster with its own authority, which back themselves up (docs/guides/kubernetes.md).
# Name your copy of the image below. Make the secrets, keep a copy outside of Kubernetes, and name the store:
#
#   consul setup secrets -address=consul-servers.consul.svc
#   kubectl create namespace consul
#   kubectl -n consul create secret generic consul-server --from-file=server.token --from-file=recovery.key
#   kubectl -n consul create secret generic consul-backup --from-literal=STORE=s3://bucket/prod \
#     --from-literal=AWS_REGION=... --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl -n consul apply -f consul.yaml
#
# Apply it within a day, since the token founds no cluster afterwards. A pod that is not ready says in its log what it waits for.
# Pods that have lost their volumes join again, or recover the cluster from its backup. Client agents need client.token.
#
#   . ./admin.env
#   admin() { echo "$CONSUL_HTTP_TOKEN" | kubectl -n consul exec -i svc/consul -- dash -ac 'read -r CONSUL_HTTP_TOKEN; consul "$@"' - "$@"; }
#   admin status
#
# Drains wait until the other servers are ready. Deleting a pod doesn't, so ask first. A change of this file restarts no pod,
# so delete each in turn after you apply it. Begin with a pod that is not ready, if there is one:
#
#   for pod in consul-2 consul-1 consul-0; do
#     admin operator can-stop $pod -wait=5m && kubectl -n consul delete pod $pod || break
#   done
apiVersion: v1
kind: ConfigMap
metadata:
  name: consul
data:
  server.hcl: |
    server          = true
    voters          = 3
    join_token_file = "/consul/secrets/server.token"

    # With this key, a server can read the whole backup. For a person to decide on a recovery, remove the block and the key.
    recovery {
      after         = "2m"
      identity_file = "/consul/secrets/recovery.key"
    }

    client_addr = "0.0.0.0"
    dual_stack  = true
    ui_config { enabled = true }
---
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
  # No server is ready before the others run: all three found or recover the cluster, and two end an outage.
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
            - agent
            - -node=$(POD_NAME)
            - -bind=$(POD_IP)
            - -backup=$(STORE)
            # Clients that ask the service `consul` find its names in the certificate.
            - >-
              -hcl=auto_encrypt { dns_san = ["consul", "consul.$(NAMESPACE)", "consul.$(NAMESPACE).svc",
              "consul.$(NAMESPACE).svc.cluster.local"] }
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
          # It has no probe that restarts it: a server that waits for others or recovers has no HTTPS, for however long that takes.
          # A server is ready when it votes and has caught up. Evictions of the others wait for that.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/agent/ready}
            periodSeconds: 2
            timeoutSeconds: 4
          volumeMounts:
            - {name: data, mountPath: /consul/data}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /consul/config, readOnly: true}
            - {name: secrets, mountPath: /consul/secrets, readOnly: true}
      volumes:
        # Commands that read a backup keep its state here.
        - name: tmp
          emptyDir: {}
        - name: config
          configMap: {name: consul}
        - name: secrets
          # 288 is the mode 0440.
          secret: {secretName: consul-server, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
