import { MultiPaxos } from './multi-paxos.js'
import { Paxos } from './paxos.js'
import { PrimaryBackup } from './primary-backup.js'
import { Raft } from './raft.js'
import type { Protocol } from './replica.js'

export const PAXOS: Protocol = { name: 'Paxos', start: (host) => new Paxos(host) }
export const MULTI_PAXOS: Protocol = { name: 'Multi-Paxos', start: (host) => new MultiPaxos(host) }
export const RAFT: Protocol = { name: 'Raft', start: (host) => new Raft(host) }
export const PRIMARY_BACKUP: Protocol = { name: 'primary-backup', start: (host) => new PrimaryBackup(host) }

export const PROTOCOLS = [PAXOS, MULTI_PAXOS, RAFT, PRIMARY_BACKUP]
