import { CordilleraError, type LogIndex, Protocol } from '@cordillera/base'
import { type GroupLog, MultiRaftLog, type StateEngine, StateStore } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { hasLostLog } from './open-state.js'

/**
 * Rebuilds the lost logs of replicas without peers, offline, once the user has accepted the
 * loss. Each new log starts at the applied index and keeps the readable entries after it. Returns
 * the number of logs rebuilt.
 */
export async function repairLogs(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<number> {
  const protocol = { current: (await readIdentity(identityDisk))?.mark?.protocol ?? Protocol.first }
  const stateStore = await StateStore.open({ engine, disk: logDisk, protocol, clock, logger })
  const log = await MultiRaftLog.open({ disk: logDisk, clock, logger, ...options })
  try {
    const damaged = [...stateStore.replicas.values()].filter((replica) => hasLostLog(replica, log))
    for (const { replicaId, appliedIndex, appliedTerm } of damaged) {
      const former = log.groups.get(replicaId)
      const matchesState = former?.termAt(appliedIndex) === appliedTerm
      const entries = former !== undefined && matchesState ? await readEntries(former, appliedIndex + 1) : []
      log.removeGroup(replicaId)
      const group = log.createGroup(replicaId)
      const term = Math.max(appliedTerm, former?.hardState.term ?? 0, entries.at(-1)?.term ?? 0)
      group.append([], { term, vote: 0, commitIndex: appliedIndex })
      group.reset(appliedIndex, appliedTerm)
      group.append(entries, undefined)
    }
    await log.flush()
    return damaged.length
  } finally {
    await log.close()
    await stateStore.close()
  }
}

type Entry = NonNullable<ReturnType<GroupLog['entries']>>[number]

/** Bounds one read of the log. Any size works that keeps the number of reads low. */
const READ_BYTES_MAX = 4 << 20

/** Stops at the first unreadable entry. */
async function readEntries(group: GroupLog, from: LogIndex): Promise<readonly Entry[]> {
  const entries: Entry[] = []
  for (let next = from; next <= group.lastIndex; next = from + entries.length) {
    try {
      await group.load(next, group.lastIndex, READ_BYTES_MAX)
    } catch (error) {
      if (error instanceof CordilleraError && error.code === 'LOG_DAMAGED') break
      throw error
    }
    const found = group.entries(next, group.lastIndex, READ_BYTES_MAX)
    if (found === undefined) break
    entries.push(...found)
  }
  return entries
}
