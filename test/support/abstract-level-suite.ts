import { mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Cordillera, connect, open } from 'cordillera'
import tape from 'tape'
import { freePorts, LocalCluster } from '../../tools/local-cluster.ts'

/**
 * Runs the unmodified `abstract-level` test suite. Prints failed assertions, then a summary line.
 *
 * Usage: `node test/support/abstract-level-suite.ts embedded|memory|members|connect`
 *
 * One cluster serves the whole run. Each database that the suite opens gets its own keyspace.
 */
const suite: (options: { test: typeof tape; factory: (options?: object) => Cordillera }) => void = createRequire(
  import.meta.url,
)('abstract-level/test')

const directory = mkdtempSync(join(tmpdir(), 'cordillera-suite-'))
const counts = { tests: 0, assertions: 0, failed: 0 }
let keyspaces = 0

type Opener = (options: { keyspace: string }) => Cordillera

/** The suite uses the openers round-robin. */
const kinds: Record<string, () => Promise<{ openers: Opener[]; stop(): unknown }>> = {
  embedded: async () => ({ openers: [(options) => open(directory, options)], stop: () => {} }),
  memory: async () => ({ openers: [(options) => open(':memory:', options)], stop: () => {} }),
  members: async () => {
    const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`)
    const peers = addresses.slice(3)
    const openers = peers.map((peer, i): Opener => {
      const bootstrap = i === 0 ? { init: true, initialNodes: 3, initialRanges: 32 } : { join: [peers[0]!] }
      return (options) => open(join(directory, `${i}`), { http: addresses[i]!, peer, ...bootstrap, ...options })
    })
    return { openers, stop: () => {} }
  },
  connect: async () => {
    const cluster = await LocalCluster.create({ directory, initialRanges: 32 })
    await cluster.start()
    const addresses = cluster.nodes.map(({ peerAddress }) => peerAddress)
    return { openers: [(options) => connect(addresses, options)], stop: () => cluster.close() }
  },
}

const { openers, stop } = await kinds[process.argv[2]!]!()
/** These keep the nodes running while the suite opens and closes its databases. */
const keepers = openers.map((opener) => opener({ keyspace: 'keeper' }))
await Promise.all(keepers.map((keeper) => keeper.open()))

tape
  .createStream({ objectMode: true })
  .on('data', (row: { type: string; name?: string; ok?: boolean; error?: Error }) => {
    if (row.type === 'test') counts.tests++
    if (row.type !== 'assert') return
    counts.assertions++
    if (row.ok) return
    counts.failed++
    console.log(`not ok: ${row.name}\n${row.error?.stack ?? JSON.stringify(row)}`)
  })
tape.onFinish(async () => {
  await Promise.all(keepers.map((keeper) => keeper.close()))
  await stop()
  // Windows cannot delete the files of the databases that the suite leaves open.
  if (process.platform !== 'win32') rmSync(directory, { recursive: true, force: true })
  const { tests, assertions, failed } = counts
  // Exit explicitly: the suite leaves databases open, and some of them cannot be closed.
  const last = `${tests} tests, ${assertions} assertions, ${failed} failed, ${keyspaces} keyspaces\n`
  process.stdout.write(last, () => process.exit(failed === 0 ? 0 : 1))
})

suite({
  test: tape,
  factory: (options) => openers[keyspaces % openers.length]!({ ...options, keyspace: `suite-${++keyspaces}` }),
})
