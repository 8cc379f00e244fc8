import { CordilleraError, type Key, type LogIndex, type Version } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '@cordillera/raft-core'
import {
  decodeCommands,
  encodeAdminCommand,
  isSurvivor,
  joinBlocks,
  type RangeRecovery,
  succeededDescriptor,
} from '@cordillera/ranges'
import type { GroupLog, ReplicaState } from '@cordillera/storage'
import type { SnapshotsHost } from './snapshots/snapshots-host.js'

/** The commands in the log after the applied index. They may still take effect. */
export interface LogTail {
  /** At or above every version in it. */
  readonly newest: Version
  /** In order. */
  readonly puts: readonly { readonly key: Key; readonly value: Uint8Array }[]
}

/** The new group applies these commands before it serves any request. */
export interface FirstWrite {
  /** Above everything in the survivor's log. */
  readonly timestamp: Version
  /** The version of the range after the recovery. */
  readonly block: Uint8Array
}

/** By what the survivor's log ends with. */
export type ChooseFirstWrite = (tail: LogTail) => FirstWrite

/**
 * The survivor of a recovery becomes another replica, under an id that no other configuration has ever had, of another group
 * whose only voter it is. What it was is over: its id is never used again.
 *
 * The state is what it has applied. The log is what it had behind that, acknowledged or not, then the `recover` command, as of a
 * term above all that it has heard of. So nothing of it is committed before the new group has elected its only voter, which
 * commits it as any leader does. What would have changed replicas, or the range itself, is of a configuration that is
 * no more: empty entries take its place, and what was written for a range that it would have cut has no effect.
 *
 * The log is durable before the state is, and the state changes in one write: a crash leaves the old replica as it was, or
 * the new one whole.
 *
 * Undefined, without effect: it is not the survivor, or not yet as far as it will be. One call at a time for a replica.
 */
export async function succeed(
  host: SnapshotsHost,
  former: ReplicaState,
  recovery: RangeRecovery,
  firstWrite?: ChooseFirstWrite,
): Promise<ReplicaState | undefined> {
  const { log, state: store, logger } = host
  const { replicaId, descriptor } = former
  if (!isSurvivor(replicaId, descriptor, recovery) || store.isInstalling(replicaId)) return undefined
  const replica = host.replica(descriptor.rangeId)
  const takesPart = replica?.state === former
  // What it knows to be committed, it applies by itself.
  if (takesPart && (replica.isRestoring || replica.core.commitIndex > former.appliedIndex)) return undefined
  if (takesPart) host.leave(replica)
  const formerLog = log.groups.get(replicaId)
  // Where the log is damaged, the state is all there is.
  const isWhole = formerLog !== undefined && !formerLog.damaged
  const tail = isWhole ? await tailOf(formerLog, former.appliedIndex) : []
  writeLog(host, former, recovery, {
    tail,
    firstWrite: firstWrite?.(writtenIn(tail)),
    formerTerm: formerLog?.hardState.term ?? 0,
  })
  await log.flush()
  if (store.replicas.get(replicaId) !== former) return undefined
  const successor = { replicaId: recovery.successor, descriptor: succeededDescriptor(descriptor, recovery) }
  const state = await store.reassignReplica(former, successor)
  log.removeGroup(replicaId)
  host.onGone(former)
  const { rangeId, version } = recovery
  logger.warn('range-recovered', { rangeId, replicaId, successor: recovery.successor, version, entries: tail.length })
  return state
}

/** Written again in full where a crash came between the log and the state. */
function writeLog(
  { log }: SnapshotsHost,
  { appliedIndex, appliedTerm }: ReplicaState,
  { successor, version }: RangeRecovery,
  has: { readonly tail: readonly Entry[]; readonly firstWrite: FirstWrite | undefined; readonly formerTerm: number },
): void {
  const { tail, firstWrite, formerTerm } = has
  const group = log.groups.get(successor) ?? log.createGroup(successor)
  const term = 1 + Math.max(appliedTerm, formerTerm, group.hardState.term)
  const command = encodeAdminCommand({ kind: 'recover', version }, ENTRY_HEADER_BYTES)
  group.append([], { term, vote: 0, commitIndex: 0 })
  group.reset(appliedIndex, appliedTerm)
  const entries = [...tail, sealEntry(term, appliedIndex + 1 + tail.length, EntryType.admin, command)]
  if (firstWrite !== undefined) {
    const { timestamp, block } = firstWrite
    const bytes = joinBlocks(ENTRY_HEADER_BYTES, timestamp, [block])
    entries.push(sealEntry(term, appliedIndex + 1 + entries.length, EntryType.command, bytes))
  }
  group.append(entries, undefined)
}

/** What is behind the applied index, as the new group is to have it. As far as it can be read. */
async function tailOf(log: GroupLog, appliedIndex: LogIndex): Promise<Entry[]> {
  const tail: Entry[] = []
  try {
    for (let next = appliedIndex + 1; next <= log.lastIndex; next = appliedIndex + 1 + tail.length) {
      const entries = log.entries(next, log.lastIndex, READ_BYTES)
      if (entries === undefined) await log.load(next, log.lastIndex, READ_BYTES)
      else tail.push(...entries.map(withoutConfiguration))
    }
  } catch (error) {
    if (!(error instanceof CordilleraError) || error.code !== 'LOG_DAMAGED') throw error
  }
  return tail
}

function writtenIn(tail: readonly Entry[]): LogTail {
  const commands = tail.filter(({ type }) => type === EntryType.command)
  const written = commands.map(({ bytes }) => decodeCommands(bytes, ENTRY_HEADER_BYTES))
  const last = written.at(-1)
  return {
    newest: last === undefined ? 0 : last.timestamp + last.commands.length,
    puts: written.flatMap((entry) => entry.commands.flatMap((command) => (command.kind === 'put' ? [command] : []))),
  }
}

function withoutConfiguration(entry: Entry): Entry {
  const { type, term, index } = entry
  if (type === EntryType.command || type === EntryType.empty) return entry
  return sealEntry(term, index, EntryType.empty, new Uint8Array(ENTRY_HEADER_BYTES))
}

const READ_BYTES = 1 << 20
