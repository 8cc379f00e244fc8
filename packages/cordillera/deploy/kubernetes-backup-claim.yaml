# The volume that holds the backups of kubernetes-backup.yaml. Give it a storageClassName whose
# volumes would outlive the disks of the nodes.
#
# Deleting the claim deletes the backups, so it has this file to itself.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: cordillera-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # It needs room for one full backup more than --keep, plus 512 MiB.
    requests: { storage: 20Gi }
