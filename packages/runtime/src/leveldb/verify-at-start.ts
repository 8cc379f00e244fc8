import { mapLimited } from '@cordillera/base'
import type { TableFile } from './leveldb-files.js'
import { DUE_MS, type TableVerificationLog } from './table-verification-log.js'
import { damageWasCopied, isBadSector, listTables, readTable, verifyTable } from './verify-tables.js'

/** The age at which a start repeats a check whatever that costs, so this must be rare. */
const EXPIRED_MS = 30 * DUE_MS
/**
 * How many bytes of due tables one start verifies. This bounds its delay, and many short runs still
 * get through all tables.
 */
const DUE_BYTES_PER_START = 64 << 20
/** The coarsest resolution of file times. Two changes within it may leave the same change time. */
const FILE_TIME_MS = 2_000

export interface StartChecks {
  readonly verifiesAll: boolean
  readonly mayPostpone: boolean
  /** How many bytes of the trusted tables to read anyway, in search of a bad sector. */
  readonly searchBytes: number
}

/**
 * Verifies the tables of a closed database that are new, changed or expired, and some that are due.
 * If it throws `STATE_DAMAGED`, it has changed none of LevelDB's files.
 *
 * With `mayPostpone`, it returns those that have passed before and still have their size, instead
 * of reading them.
 */
export async function verifyAtStart(
  directory: string,
  checks: TableVerificationLog,
  { verifiesAll, mayPostpone, searchBytes }: StartChecks,
): Promise<TableFile[]> {
  const tables = await listTables(directory)
  const failed = [...checks.values()].filter(({ state }) => state === 'damaged')
  for (const { number } of failed) {
    if (!tables.some((table) => table.number === number)) throw damageWasCopied(number)
  }
  const postponed: TableFile[] = []
  let dueBytesLeft = DUE_BYTES_PER_START
  let searchBytesLeft = searchBytes
  const read = (table: TableFile) =>
    readTable(directory, table).catch(async (error) => {
      // The file looks unchanged, so the next start would trust its last check again.
      if (isBadSector(error)) await checks.deleteFile()
      throw error
    })
  const oldestFirst = tables.toSorted((a, b) => checks.ageMs(b) - checks.ageMs(a))
  await mapLimited(oldestFirst, 2, async (table) => {
    const stat = await checks.stat(table)
    const check = checks.get(table)
    const isKnown = !verifiesAll && check?.state === 'passed'
    if (isKnown && checks.isUnchanged(table, stat) && checks.ageMs(table) < EXPIRED_MS) {
      const isDue = checks.ageMs(table) >= DUE_MS || check.atMs - stat.file!.changedMs < FILE_TIME_MS
      if (!isDue || dueBytesLeft <= 0) {
        if (searchBytesLeft <= 0) return
        searchBytesLeft -= table.bytes
        await read(table)
        return
      }
      dueBytesLeft -= table.bytes
    }
    if (mayPostpone && isKnown && stat.file?.bytes === table.bytes) postponed.push(table)
    else checks.markPassed(table, stat, await verifyTable(table, await read(table)))
  })
  // The failed tables have passed now. A compaction may replace them before that is saved.
  if (failed.length > 0) await checks.deleteFile()
  return postponed
}
