import { isUtf8 } from 'node:buffer'
import { setImmediate } from 'node:timers/promises'
import type { ScanAnswer } from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import type { CommandContext } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { ATTEMPT_MS, RetryingClient } from '../http/retrying-client.js'
import { keysForApi } from '../keys/key-arguments.js'
import { statedWholePartsOf } from '../keys/whole-parts.js'
import { progressBar } from '../output/progress-lines.js'
import { entriesText } from '../output/table.js'
import { endsWithin } from './ends-within.js'
import type { Entry } from './parse-record.js'
import { terminalProgress } from './progress.js'

/** The node ends a page earlier if its values are large. */
const PAGE_ENTRIES = '5000'
/** How often a waiting export uses its snapshot. A dead node's snapshots last only a minute. */
const RENEW_MS = 15_000

export async function kvExport(context: CommandContext): Promise<void> {
  const { io, flags } = context
  const { keyspace, hashed } = flags
  const { keys, encoding } = keysForApi([flags.prefix], flags)
  const span = { keyspace, hashed, prefix: keys[0], wholeParts: statedWholePartsOf(flags), encoding }
  io.exitWhenOutputCloses?.()
  const bar = progressBar(context)
  const client = new RetryingClient(context.client, bar.note)
  await client.open()
  const showProgress = terminalProgress(io, bar)
  const scan = (query: Parameters<typeof queryOf>[0]) =>
    client.json<ScanAnswer>(`/v1/kv${queryOf({ limit: PAGE_ENTRIES, timeoutMs: `${ATTEMPT_MS}`, ...query })}`)
  let entries = 0
  let bytes = 0
  try {
    let page = await scan(span)
    for (;;) {
      const text = page.entries.map((entry) => `${JSON.stringify(entryOf(entry, encoding))}\n`).join('')
      io.out(text)
      entries += page.entries.length
      bytes += Buffer.byteLength(text)
      if (!io.isOutTerminal) showProgress(entries, bytes)
      const { cursor } = page
      if (cursor === undefined) break
      // Only a scan that leaves entries unread renews the snapshot. So read one page ahead: either
      // that page is the last, or its first entry is followed by more.
      page = await scan({ cursor })
      const drained = io.drained()
      while (page.cursor !== undefined && !(await endsWithin(drained, RENEW_MS))) await scan({ cursor, limit: '1' })
      await drained
    }
  } catch (cause) {
    if (entries === 0 || !(cause instanceof CordilleraError)) throw cause
    const remedy = `the export is incomplete after ${entriesText(entries)}; run it again`
    throw new CordilleraError(cause.code, { detail: cause.message, details: { remedy }, cause })
  } finally {
    bar.clear()
  }
  await io.drained()
  // If the last write has failed, its error ends the process before the next turn.
  await setImmediate()
  if (context.isJson) io.err(`${JSON.stringify({ entries })}\n`)
  else if (entries > 0) bar.note(`Exported ${entriesText(entries)}.`)
  else bar.note('No entries found. To list the keyspaces, run: cordillera kv keyspaces')
}

/** Leaves out the version, and uses text where it can, so that equal data gives equal lines. */
function entryOf(entry: ScanAnswer['entries'][number], pageEncoding: string | undefined): Entry {
  const { key, value = '', expiresAt, encoding = pageEncoding } = entry
  if (encoding === undefined) return { key, value, expiresAt }
  // The HTTP API encodes both fields if either is binary.
  const [keyText, valueText] = [tryText(key), tryText(value)]
  return {
    key: keyText ?? key,
    value: valueText ?? value,
    expiresAt,
    keyEncoding: keyText === undefined ? 'base64url' : undefined,
    valueEncoding: valueText === undefined ? 'base64url' : undefined,
  }
}

function tryText(base64url: string): string | undefined {
  const bytes = Buffer.from(base64url, 'base64url')
  return isUtf8(bytes) ? bytes.toString() : undefined
}
