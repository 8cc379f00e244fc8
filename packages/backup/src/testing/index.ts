export { MemoryBackupHost } from './memory-backup-host.js'
