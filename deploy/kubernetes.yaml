# A cluster of three nodes, which save their values in their volumes. Create its secrets first, then apply this file:
#
#   for name in cluster-secret password http-token; do openssl rand -base64 32 | tr -d '\n' > $name; done
#   kubectl create secret generic annulus --from-file=cluster-secret --from-file=password --from-file=http-token
#
# Clients in the same namespace connect to annulus:7400, or ask the Sentinels at annulus:26379, with the same password.
# This file names no layout and no durability, so a cluster that the volumes already hold keeps its own.
apiVersion: v1
kind: Service
metadata:
  name: annulus
  labels: {app: annulus}
spec:
  selector: {app: annulus}
  ports:
    - {name: clients, port: 7400}
    - {name: sentinel, port: 26379}
---
# Gives each node a name, also while it is not ready: nodes find each other by these.
apiVersion: v1
kind: Service
metadata:
  name: annulus-nodes
  labels: {app: annulus}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: annulus}
  ports:
    - {name: clients, port: 7400}
    - {name: peers, port: 7500}
---
# With two of three nodes gone, keys are not served.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: annulus
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: annulus}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: annulus
  labels: {app: annulus}
spec:
  serviceName: annulus-nodes
  replicas: 3
  # The first nodes wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: annulus}
  template:
    metadata:
      labels: {app: annulus}
    spec:
      enableServiceLinks: false
      # A stopping node waits up to 60 s for a recovery that depends on it, and then saves its last changes.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start would give the group access to all files of the node.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: annulus}
      containers:
        - name: annulus
          image: annulus:0.8.1-dev
          ports:
            - {name: clients, containerPort: 7400}
            - {name: peers, containerPort: 7500}
            - {name: http, containerPort: 7480}
            - {name: sentinel, containerPort: 26379}
          env:
            - name: ANNULUS_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # These addresses fit IPv4, IPv6 and both together.
            - {name: ANNULUS_LISTEN, value: "[::]:7400"}
            - {name: ANNULUS_ADVERTISE, value: "$(ANNULUS_ID).annulus-nodes:7400"}
            - {name: ANNULUS_PEER_LISTEN, value: "[::]:7500"}
            - {name: ANNULUS_PEER_ADVERTISE, value: "[$(POD_IP)]:7500"}
            - name: ANNULUS_JOIN
              value: annulus-0.annulus-nodes:7500,annulus-1.annulus-nodes:7500,annulus-2.annulus-nodes:7500
            - {name: ANNULUS_BOOTSTRAP_EXPECT, value: "3"}
            - {name: ANNULUS_HTTP_LISTEN, value: "[::]:7480"}
            - {name: ANNULUS_HTTP_TOKEN_FILE, value: /etc/annulus/http-token}
            - {name: ANNULUS_PASSWORD_FILE, value: /etc/annulus/password}
            - {name: ANNULUS_CLUSTER_SECRET_FILE, value: /etc/annulus/cluster-secret}
            - {name: ANNULUS_SENTINEL_LISTEN, value: "[::]:26379"}
            - {name: ANNULUS_SENTINEL_PASSWORD_FILE, value: /etc/annulus/password}
          # A node starts a worker for each core of the CPU limit, and gives keys and values up to 60% of the memory.
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi}
          # Loading saved values may take long, and a restart would only begin again.
          startupProbe:
            httpGet: {path: /startupz, port: http}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: metadata, mountPath: /var/lib/annulus}
            - {name: secrets, mountPath: /etc/annulus, readOnly: true}
            # For the files of a backup or a restore through `kubectl exec`.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: secrets
          secret: {secretName: annulus, defaultMode: 0440}
  # These volumes also hold the values. Kubernetes lets no upgrade change their name.
  volumeClaimTemplates:
    - metadata: {name: metadata}
      spec:
        accessModes: [ReadWriteOnce]
        # A node needs 3.5 times the size of its values, 1 GiB of log for followers, and 384 MiB more.
        resources: {requests: {storage: 16Gi}}
