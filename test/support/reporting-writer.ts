// Writes in rounds through the library of any build, and reports every acknowledged write to the
// parent. Any failed call or wrong value ends the process.
import { strictEqual } from 'node:assert'
import { setTimeout as pause } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import type * as cordillera from 'cordillera'

export interface Entry {
  key: string
  value: string
  version: number
  expiresAt?: number | null | undefined
}

export interface WriterOptions {
  library: string
  /** A directory for `open()`, or addresses for `connect()`. */
  location: string | string[]
  /** Each round writes new keys under these four prefixes, which no other writer has. */
  prefixes: string[]
  /** Each round adds 1 to both, the first with `add` and the second in a transaction. */
  counters: [string, string]
}

/** `read` also stops the rounds, until the next `write`. */
export type Command = 'write' | 'read' | 'close'
export type Report =
  | { type: 'round'; written: Entry[] }
  | { type: 'read'; scanned: Entry[]; watched: Record<string, string>; isOwner: boolean }

/** Without a pause, the writers take all CPU time from the nodes that are restarting. */
const PAUSE_MS = 100

const { library, location, prefixes, counters }: WriterOptions = JSON.parse(process.argv[2]!)
const { connect, open }: typeof cordillera = await import(pathToFileURL(library).href)
const db = typeof location === 'string' ? open(location) : connect(location)
const report = (message: Report) => process.send!(message)
const watched = new Map<string, string>()
const closing = new AbortController()
let rounds = 0
let isWriting = false
let writing = Promise.resolve()

async function writeRound(): Promise<void> {
  const value = `${++rounds}`
  const keysOf = (kind: string) => prefixes.map((prefix) => `${prefix}/${kind}/${value}`)
  const [plain, expiring, conditional, deleted] = keysOf('put') as [string, string, string, string]
  const [batched, committed] = [keysOf('batch'), keysOf('transaction')]
  await Promise.all([
    db.put(plain, value),
    db.put(expiring, value, { ttl: 3_600_000 }),
    // This would fail if a retry ran it twice.
    db.put(conditional, value, { ifVersion: 0 }),
    db.put(deleted, value).then(() => db.del(deleted)),
    db.batch(batched.map((key) => ({ type: 'put', key, value }))),
    db.add(counters[0], 1),
    db.transaction(async (tx) => {
      await tx.put(counters[1], `${Number((await tx.get(counters[1])) ?? 0) + 1}`)
      for (const key of committed) await tx.put(key, value)
    }),
  ])
  const readBack = async (key: string): Promise<Entry> => {
    const entry = await db.getEntry(key)
    strictEqual(entry?.value, value, `${key} has the value ${entry?.value}`)
    strictEqual(typeof entry.expiresAt === 'number', key === expiring, `${key} expires at ${entry.expiresAt}`)
    return { ...entry, key }
  }
  const written = await Promise.all([plain, expiring, conditional, ...batched, ...committed].map(readBack))
  report({ type: 'round', written })
}

async function write(): Promise<void> {
  for (isWriting = true; isWriting; await pause(PAUSE_MS)) await writeRound()
}

/** Only the owner of a directory can read synchronously. */
function isOwner(): boolean {
  try {
    db.getSync(counters[0])
    return true
  } catch {
    return false
  }
}

process.on('disconnect', () => process.exit())
process.on('message', async (command: Command) => {
  isWriting = false
  await writing
  if (command === 'write') writing = write()
  if (command === 'read') {
    report({
      type: 'read',
      scanned: await db.entries().all(),
      watched: Object.fromEntries(watched),
      isOwner: isOwner(),
    })
  }
  if (command === 'close') {
    closing.abort()
    await db.close()
    process.disconnect!()
  }
})
writing = write()

try {
  for await (const { events, reset } of db.watch({ initial: true, signal: closing.signal })) {
    // Starting over would hide a change that the watch has skipped.
    if (reset) strictEqual(watched.size, 0, 'the watch started over')
    for (const event of events) {
      if (event.type === 'put') watched.set(event.key, event.value)
      else watched.delete(event.key)
    }
  }
} catch (error) {
  if (!closing.signal.aborted) throw error
}
