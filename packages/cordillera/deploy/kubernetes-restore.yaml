# An idle pod that sees the backups of kubernetes-backup.yaml. Name your image below. Then list,
# verify, copy or restore them with `kubectl exec`, and delete the pod afterwards.
apiVersion: v1
kind: Pod
metadata:
  name: cordillera-restore
  labels: { cordillera-client: "true" }
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: cordillera:0.3.0
      command: [sleep, infinity]
      env:
        - { name: CORDILLERA_TLS_DIR, value: /etc/cordillera/tls }
        # A restore from the log of `backup follow` needs temporary files.
        - { name: TMPDIR, value: /backups }
      resources:
        requests: { cpu: 100m, memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: backups, mountPath: /backups }
        - { name: tls, mountPath: /etc/cordillera/tls, readOnly: true }
  volumes:
    - name: backups
      persistentVolumeClaim: { claimName: cordillera-backups }
    - name: tls
      secret: { secretName: cordillera }
