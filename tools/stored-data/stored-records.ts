import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { decodeEntry, ENTRY_HEADER_BYTES, type Entry, EntryType, entryPayload } from '@cordillera/raft-core'
import {
  decodeAdminCommand,
  decodeCommands,
  decodeStoredValue,
  hasBounds,
  isShared,
  RangeMetadata,
  splitKeyspace,
  type TransactionStep,
} from '@cordillera/ranges'
import { ORACLE_KEY, type OracleRecord } from '@cordillera/timestamps'
import { ClassicLevel } from 'classic-level'
import { decodeRecords, LogRecordKind, RECORD_HEAD_BYTES } from '#storage/log/record.js'
import { tryDecodeSegmentHeader } from '#storage/log/segment-format.js'
import { walkSegment } from '#storage/log/segment-walk.js'
import { verifyRow } from '#storage/state/engine/row-checksum.js'
import { decodeReplicaRecord } from '#storage/state/records.js'

/** The folders of an archive that are data directories. */
const DIRECTORIES = ['closed', 'killed', 'cluster/node-1', 'cluster/node-2', 'cluster/node-3']

export interface StoredRecords {
  /** Such as `log record: hardState` or `system key: settings`. */
  readonly kinds: Set<string>
  /** In hex. */
  readonly oracleRecords: Set<string>
}

/** Looks through the files of an extracted archive, without changing them or starting a node. */
export async function findStoredRecords(root: string): Promise<StoredRecords> {
  const found: StoredRecords = { kinds: new Set(), oracleRecords: new Set() }
  for (const directory of DIRECTORIES) {
    findInLog(join(root, directory, 'log'), found)
    await findInState(join(root, directory, 'state'), found)
  }
  return found
}

export function oracleFields({ bound, safePoint, clientsAt, holders, skipped }: OracleRecord): object {
  return { bound, safePoint: [safePoint.bounds, safePoint.versions], clientsAt, holders, skipped }
}

function findInLog(path: string, found: StoredRecords): void {
  for (const name of readdirSync(path)) {
    const bytes = readFileSync(join(path, name))
    for (const step of walkSegment(bytes, tryDecodeSegmentHeader(bytes) ?? 0, undefined)) {
      if (step.kind !== 'batch') throw new Error(`${name} in ${path} is damaged`)
      const { headerBytes, byteLength } = step.summary
      for (const record of decodeRecords(bytes, step.at + headerBytes, step.at + byteLength)) {
        found.kinds.add(`log record: ${nameOf(LogRecordKind, record.kind)}`)
        if (!('count' in record)) continue
        for (let at = record.start + RECORD_HEAD_BYTES; at < record.start + record.byteLength;) {
          const entry = decodeEntry(bytes, at)
          findInEntry(entry, found)
          at += entry.bytes.length
        }
      }
    }
  }
}

function findInEntry(entry: Entry, found: StoredRecords): void {
  const { kinds } = found
  kinds.add(`entry: ${nameOf(EntryType, entry.type)}`)
  if (entry.type === EntryType.admin) kinds.add(`admin command: ${decodeAdminCommand(entryPayload(entry)).kind}`)
  if (entry.type !== EntryType.command) return
  for (const command of decodeCommands(entry.bytes, ENTRY_HEADER_BYTES).commands) {
    kinds.add(`command: ${command.kind === 'transaction' ? command.step.step : command.kind}`)
    if (command.kind === 'put') findInPut(command.key, command.value, found)
    if (command.kind === 'transaction') findInStep(command.step, found)
  }
}

function findInStep(step: TransactionStep, { kinds }: StoredRecords): void {
  if (step.step === 'add' && hasBounds(step)) kinds.add('bounds: add')
  if (step.step === 'recall' && step.outOfBoundsAt !== undefined) kinds.add('bounds: recall')
  if (!('mutations' in step)) return
  for (const mutation of step.mutations) {
    kinds.add(`${step.step} step: ${mutation.kind}`)
    if (mutation.kind === 'add' && hasBounds(mutation)) kinds.add(`bounds: ${step.step}`)
  }
}

async function findInState(path: string, found: StoredRecords): Promise<void> {
  const { kinds } = found
  const copy = mkdtempSync(join(tmpdir(), 'cordillera-state-'))
  cpSync(path, copy, { recursive: true })
  const db = new ClassicLevel<string, Buffer>(copy, { valueEncoding: 'buffer' })
  const rows = await db.iterator().all()
  await db.close()
  rmSync(copy, { recursive: true })
  for (const [key, row] of rows) {
    const [column, value] = [key[0], verifyRow(key, row)]
    kinds.add(`column: ${column}`)
    if (column === 'r') kinds.add(`replica: ${decodeReplicaRecord(value).kind}`)
    if (column === 'd') {
      const stored = decodeStoredValue(value)
      kinds.add(`value: ${stored.expiresAt === undefined ? 'lasting' : 'expiring'}`)
      findInPut(key.slice(1), stored.value, found)
    }
    if (column === 'm') {
      const { transactions, recording } = RangeMetadata.decode(value)
      if (transactions.hasIntents) kinds.add('metadata: intent')
      for (const { mutation } of transactions.intents())
        if (isShared(mutation) && transactions.intentsOf(mutation.key).length > 1) kinds.add('metadata: escrow')
      if (transactions.recordCount > 0) kinds.add('metadata: transaction')
      if (recording !== undefined) kinds.add('metadata: watches')
    }
  }
}

function findInPut(key: string, value: Uint8Array, { kinds, oracleRecords }: StoredRecords): void {
  const user = splitKeyspace(key)
  kinds.add(user ? `keyspace: ${user.hashed ? 'hashed' : user.keyspace}` : `system key: ${key.split('\0')[1]}`)
  if (key !== ORACLE_KEY) return
  kinds.add(`oracle's format: ${value[0]}`)
  oracleRecords.add(Buffer.from(value).toString('hex'))
}

function nameOf(codes: Record<string, number>, code: number): string | undefined {
  return Object.keys(codes).find((name) => codes[name] === code)
}
