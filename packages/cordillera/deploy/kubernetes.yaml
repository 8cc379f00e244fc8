# A cluster of three nodes, which needs three workers. Push the image of the Dockerfile to your
# registry, name it below, and run:
#
#   cordillera cert create certs --host cordillera-client
#   kubectl create secret generic cordillera --from-file=certs/node
#   kubectl apply -f kubernetes.yaml
#   kubectl scale statefulset/cordillera --replicas=3
#
# Pods with the label cordillera-client=true can then use https://cordillera-client:7070.
apiVersion: v1
kind: Service
metadata:
  name: cordillera
  labels: { app.kubernetes.io/name: cordillera }
spec:
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: cordillera }
  # Only the next service lists the HTTP port, so that Prometheus finds each pod once.
  ports:
    - { name: peer, port: 7100 }
---
apiVersion: v1
kind: Service
metadata:
  name: cordillera-client
  labels: { app.kubernetes.io/name: cordillera }
spec:
  selector: { app.kubernetes.io/name: cordillera }
  ports:
    - { name: http, port: 7070 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: cordillera
  labels: { app.kubernetes.io/name: cordillera }
spec:
  serviceName: cordillera
  # Do not set `replicas` here. Applying the file would then delete the pods that you have added.
  #
  # No pod becomes ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: cordillera }
  template:
    metadata:
      labels: { app.kubernetes.io/name: cordillera }
    spec:
      # Covers the pre-stop hook (30 min), the drain wait (5 s) and the stop itself (15 s).
      terminationGracePeriodSeconds: 1830
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Each pod needs a worker of its own, because two pods on one worker can be a majority. A
      # spread constraint would allow that during a drain. For a trial on one worker, delete this.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: cordillera }
      containers:
        - name: cordillera
          image: cordillera:0.3.0
          args:
            - start
            - --data=/data/node
            - --http=0.0.0.0:7070
            - --peer=0.0.0.0:7100
            - --advertise=$(POD_NAME).cordillera:7100
            - --join=cordillera-0.cordillera:7100,cordillera-1.cordillera:7100,cordillera-2.cordillera:7100
            - --locality=host=$(NODE_NAME)
            - --drain-wait-ms=5000
            # To use more cores, add --processes=N, and request N times the resources below.
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            # The pre-stop hook and `kubectl exec` use this too.
            - name: CORDILLERA_TLS_DIR
              value: /etc/cordillera/tls
          ports:
            - { name: http, containerPort: 7070 }
            - { name: peer, containerPort: 7100 }
          # A node may verify all its data before it opens the HTTP port. This allows half an hour.
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 30
          # Passes without a majority, so an outage restarts nothing. An overloaded node can miss
          # probes, and a restart would move its load to the others, so this allows three minutes.
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: HTTPS }
            timeoutSeconds: 10
            failureThreshold: 18
            # A frozen node cannot answer the pre-stop hook, so do not wait long for it.
            terminationGracePeriodSeconds: 30
          # Passes while some ranges have no majority, so that the others stay reachable. A rollout
          # is safe: it stops at an unready pod, a new pod first waits for all ranges, and the
          # pre-stop hook waits until the cluster can spare the next one.
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # Pods that are deleted together stop in turn. If the first does not return, the second
            # waits until its replicas are replaced. That begins after five minutes.
            preStop:
              exec:
                command: [cordillera, wait, stoppable, --timeout, 30m]
          resources:
            requests: { cpu: 500m, memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tls, mountPath: /etc/cordillera/tls, readOnly: true }
      # A node needs no /tmp. With an emptyDir here, a plain `kubectl drain` would be refused.
      volumes:
        - name: tls
          secret: { secretName: cordillera }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cordillera
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: cordillera }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: cordillera
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: cordillera }
  policyTypes: [Ingress]
  ingress:
    # Add a namespaceSelector for Prometheus, or for clients in other namespaces.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: cordillera }
        - podSelector:
            matchLabels: { cordillera-client: "true" }
      ports:
        - port: 7070
        # One peer port for each of up to 64 processes.
        - { port: 7100, endPort: 7163 }
