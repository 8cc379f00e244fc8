# Backs up the cluster of kubernetes.yaml every night, into the volume of
# kubernetes-backup-claim.yaml. Name your image below.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: cordillera-backup
spec:
  schedule: 0 3 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels: { app.kubernetes.io/name: cordillera-backup }
    spec:
      # A job that is stuck must end within 23 hours, because it holds up the next one.
      activeDeadlineSeconds: 82800
      template:
        metadata:
          # With the label of the nodes, this pod would get their requests.
          labels: { cordillera-client: "true" }
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: cordillera:0.3.0
              args: [backup, create, /backups/nightly, --keep=14, "--connect=cordillera:7100"]
              env:
                - { name: CORDILLERA_TLS_DIR, value: /etc/cordillera/tls }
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
