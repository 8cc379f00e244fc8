/** Backups, restores and change logs, without I/O. See the README. */

export { BackupJobContext, type JobProgress } from './backup-job-context.js'
export { listBackups, noBackups, type PointInTime, periodsOf, verifyBackups } from './catalog.js'
export { type CreatedBackup, createBackup } from './create.js'
export { type CallEtcd, openEtcdSource } from './etcd-source.js'
export { type FollowEvent, followChanges } from './follow.js'
export { timeOf } from './format.js'
export type { BackupCodec, BackupFiles, BackupHost, BackupStore, ScratchMap } from './host.js'
export { describePart, type KeyspacePart } from './part.js'
export { type FillStore, type RestoreRequest, type RestoreTarget, restoreBackup } from './restore.js'
export { listMarks } from './unfinished-restores.js'
