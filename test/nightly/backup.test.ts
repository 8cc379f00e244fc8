import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { connect, open, restore } from 'cordillera'
import { expect, test } from 'vitest'
import { bin } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { afterTest, scratchDirectory, startCluster } from '../support/scratch.ts'

const LONG = { timeout: 300_000 }
const ACCOUNTS = Array.from({ length: 512 }, (_, i) => `${(i % 16).toString(16)}-${i}`)

async function startBank(nodes: number) {
  const cluster = await startCluster({ nodes, initialRanges: 4 })
  const db = connect<string, number>(
    cluster.nodes.map((node) => node.peerAddress),
    { valueEncoding: 'json' },
  )
  afterTest(() => db.close())
  await db.batch(ACCOUNTS.map((key) => ({ type: 'put', key, value: 100 })))
  const transfer = () =>
    db.transaction(async (tx) => {
      for (const amount of [-7, 7]) {
        const key = ACCOUNTS[Math.floor(Math.random() * ACCOUNTS.length)]!
        await tx.put(key, (await tx.get(key))! + amount)
      }
    })
  return { cluster, db, transfer }
}

test("the bank's sum holds in backups that are taken through splits and kills", LONG, async () => {
  const { cluster, db, transfer } = await startBank(3)
  for (const [i, node] of cluster.nodes.entries()) {
    let isDone = false
    const backup = db.backup(scratchDirectory(), { bytesPerSecMax: 400 }).finally(() => {
      isDone = true
    })
    const transfers = Array.from({ length: 4 }, async () => {
      while (!isDone) await transfer().catch((error) => expect(error.code).toMatch(/UNKNOWN|UNAVAILABLE|CONFLICT/))
    })
    await db.presplit([`${3 + 4 * i}-`])
    await node.kill()
    await cluster.start()
    await Promise.all(transfers)
    const path = join(scratchDirectory(), 'restored')
    await restore((await backup).path, path)
    const restored = open<string, number>(path, { valueEncoding: 'json' })
    const balances = await restored.values().all()
    await restored.close()
    expect([balances.length, balances.reduce((sum, balance) => sum + balance)]).toEqual([512, 51_200])
  }
})

test('a backup that is stopped for over a minute fails, and leaves nothing', LONG, async () => {
  const { cluster, transfer } = await startBank(1)
  const [node, backups] = [cluster.nodes[0]!, scratchDirectory()]
  const child = spawn(process.execPath, [
    bin,
    'backup',
    'create',
    backups,
    '--connect',
    node.peerAddress,
    '--bytes-per-sec-max',
    '300',
  ])
  afterTest(() => void child.kill('SIGKILL'))
  await once(child.stderr, 'readable')
  child.kill('SIGSTOP')
  const safePointAge = async () =>
    (await Promise.all([transfer(), pause(250)]).then(() => node.metrics())).get('cordillera_safe_point_age_seconds')!
  await eventually('the snapshot to hold the safe point', async () => (await safePointAge()) > 30, 60_000)
  await eventually('the oracle to give up', async () => (await safePointAge()) < 10, 90_000)
  child.kill('SIGCONT')
  const [printed, [code]] = await Promise.all([text(child.stderr), once(child, 'exit')])
  expect([code, printed, readdirSync(backups)]).toEqual([1, expect.stringContaining('SNAPSHOT_EXPIRED'), []])
})
