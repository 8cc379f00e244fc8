import {
  assert,
  CordilleraError,
  type CurrentProtocol,
  type Key,
  type LogIndex,
  type Term,
  type Version,
} from '@cordillera/base'
import {
  ENTRY_HEADER_BYTES,
  type Entry,
  EntryType,
  entryProtocol,
  isConfChange,
  sealEntry,
} from '@cordillera/raft-core'
import { checkWriteBlock, decodeCommands, encodeAdminCommand, joinBlocks, type RangeRecovery } from '@cordillera/ranges'
import type { GroupLog, MultiRaftLog, ReplicaState } from '@cordillera/storage'
import { checkProposal } from './check-proposal.js'
import { isOutdated, isSoleVoter } from './open-raft-group.js'

/** The commands in the log after the applied index. They may still take effect. */
export interface LogTail {
  /** At or above every version in the tail. */
  readonly newest: Version
  readonly puts: readonly { readonly key: Key; readonly value: Uint8Array }[]
}

/** The new group applies these commands before it serves any request. */
export interface FirstWrite {
  /** Above everything in the survivor's log. */
  readonly timestamp: Version
  /** Must be encoded for the range's epoch after the recovery. */
  readonly block: Uint8Array
}

export type ChooseFirstWrite = (tail: LogTail) => FirstWrite

/**
 * Durably writes the log of a recovered range, and returns how many entries it took over. Safe to
 * repeat after a crash.
 *
 * The log holds the survivor's unapplied entries, acknowledged or not, and then a `recover` command
 * in a new term. They commit once the new group has elected its leader. Membership changes, splits
 * and merges belong to the old configuration, so they become empty entries.
 */
export async function writeRecoveryLog(
  log: MultiRaftLog,
  state: ReplicaState,
  { successor, version }: RangeRecovery,
  own: CurrentProtocol,
  chooseFirstWrite?: ChooseFirstWrite,
): Promise<number> {
  const { replicaId, appliedIndex, appliedTerm } = state
  const former = log.groups.get(replicaId)
  const tail = former === undefined ? [] : (await trustedTailOf(former, state)).map(withoutConfiguration)
  const written = chooseFirstWrite && writtenIn(tail)
  const firstWrite = written && chooseFirstWrite(written)
  if (firstWrite !== undefined) assert(firstWrite.timestamp > written!.newest, 'a recovery writes above the old log')
  const group = log.groups.get(successor) ?? log.createGroup(successor)
  const term = 1 + Math.max(appliedTerm, former?.hardState.term ?? 0, group.hardState.term)
  const protocol = own.current
  const command = encodeAdminCommand({ kind: 'recover', version }, ENTRY_HEADER_BYTES, protocol)
  checkProposal({ kind: 'admin', entry: command })
  group.append([], { term, vote: 0, commitIndex: 0 })
  group.reset(appliedIndex, appliedTerm)
  const entries = [...tail, sealEntry(term, appliedIndex + 1 + tail.length, EntryType.admin, command, protocol)]
  if (firstWrite !== undefined) entries.push(sealWrite(term, appliedIndex + 1 + entries.length, firstWrite, protocol))
  group.append(entries, undefined)
  await log.flush()
  return tail.length
}

export function sealWrite(term: Term, index: LogIndex, { timestamp, block }: FirstWrite, protocol: number): Entry {
  checkWriteBlock(block)
  return sealEntry(term, index, EntryType.command, joinBlocks(ENTRY_HEADER_BYTES, timestamp, [block]), protocol)
}

/**
 * A damaged log may hold entries that its lost records had replaced. But nothing replaces the
 * entries of a sole voter before its next membership change, and they may be the only copy.
 */
async function trustedTailOf(log: GroupLog, state: ReplicaState): Promise<Entry[]> {
  if (isOutdated(state, log) || (log.damaged && !isSoleVoter(state))) return []
  const tail = await tailOf(log, state.appliedIndex)
  const changeAt = log.damaged ? tail.findIndex(({ type }) => isConfChange(type)) : -1
  return changeAt < 0 ? tail : tail.slice(0, changeAt)
}

/** Reads the entries after the applied index, up to the first damaged one. */
async function tailOf(log: GroupLog, appliedIndex: LogIndex): Promise<Entry[]> {
  const tail: Entry[] = []
  try {
    for (let next = appliedIndex + 1; next <= log.lastIndex; next = appliedIndex + 1 + tail.length) {
      const entries = log.entries(next, log.lastIndex, READ_BYTES)
      if (entries === undefined) await log.load(next, log.lastIndex, READ_BYTES)
      else tail.push(...entries)
    }
  } catch (error) {
    if (!(error instanceof CordilleraError) || error.code !== 'LOG_DAMAGED') throw error
  }
  return tail
}

export function writtenIn(tail: readonly Entry[]): LogTail {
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
  return sealEntry(term, index, EntryType.empty, new Uint8Array(ENTRY_HEADER_BYTES), entryProtocol(entry))
}

/** The size of one read of the log. The whole tail is kept anyway, so the value matters little. */
const READ_BYTES = 1 << 20
