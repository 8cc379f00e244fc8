import { writeSync } from 'node:fs'
import { open } from 'cordillera'

/**
 * Opens a database with `acceptDamage`, makes the given calls, and kills itself. It prints the
 * database's entries after it has opened, and again after each call.
 */

export interface Call {
  readonly kind: keyof typeof CALLS
  readonly key: string
  readonly other: string
}

const [location, round, calls] = process.argv.slice(2) as [string, string, string]
const db = open(location, { acceptDamage: true })

const CALLS = {
  put: ({ key }: Keys, value: string) => db.put(key, value),
  del: ({ key }: Keys) => db.del(key),
  // The log keeps a refused write too, and it would succeed without the put before it.
  claim: async ({ key }: Keys, value: string) => {
    await db.put(key, value, { ifVersion: 0 }).catch(ignoreMismatch)
  },
  count: ({ key }: Keys) => db.add(`${key}/count`),
  batch: ({ key, other }: Keys, value: string) => db.batch([key, other].map((key) => ({ type: 'put', key, value }))),
  clear: ({ key }: Keys) => db.clear({ gte: key }),
  // Its first attempt loses, and stays in the log.
  transaction: ({ key, other }: Keys, value: string) => {
    let attempt = 0
    return db.transaction(async (tx) => {
      await tx.get(key)
      if (++attempt === 1) await db.put(key, `${value} won`).then(report)
      await tx.put(key, `${value} attempt ${attempt}`)
      await tx.put(`${other}/${attempt}`, value)
    })
  },
  reopen: () => db.close().then(() => db.open()),
  split: ({ key }: Keys) => db.presplit([key]),
}
type Keys = Record<'key' | 'other', string>

function ignoreMismatch(error: { code: string }): void {
  if (error.code !== 'VERSION_MISMATCH') throw error
}

async function report(kind?: unknown): Promise<void> {
  const entries = JSON.stringify(await db.iterator().all())
  writeSync(1, `${JSON.stringify({ isFlushed: kind === 'reopen', entries })}\n`)
}

await db.open()
await report()
for (const [i, call] of (JSON.parse(calls) as Call[]).entries()) {
  await CALLS[call.kind](call, `${round}.${i}`)
  await report(call.kind)
}
process.kill(process.pid, 'SIGKILL')
