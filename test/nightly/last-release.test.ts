import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { PROTOCOL_NEWEST } from '@cordillera/base'
import { type Cordillera, connect, open } from 'cordillera'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { ROOT } from '../../tools/paths.ts'
import { AcknowledgedWrites, valuesOf, type Writer } from '../support/acknowledged-writes.ts'
import { eventually } from '../support/eventually.ts'
import { type Build, buildIn, buildLastRelease, LAST_RELEASE } from '../support/last-release.ts'
import { runScript } from '../support/run-script.ts'
import { closedAfterTest, scratchDirectory, startCluster } from '../support/scratch.ts'

/**
 * One call for each feature that needs a later protocol than that of the last release. It must fail
 * with `UPGRADE_PENDING` and write nothing before finalizing, and succeed afterwards. Each call
 * gets an empty keyspace, and may check its own result with `expect`.
 */
const GATED_CALLS: Record<string, (db: Cordillera) => Promise<unknown>> = {
  'an add with a bound': async (db) => expect(await db.add('stock', 3, { max: 3 })).toBe(3),
  'a batch with a bound': (db) =>
    db.batch([
      { type: 'put', key: 'order', value: '1' },
      { type: 'add', key: 'stock', by: 1, min: 0 },
    ]),
}

const HAS_NEW_PROTOCOL = PROTOCOL_NEWEST > LAST_RELEASE.protocol

const buildDirectory = mkdtempSync(join(tmpdir(), 'cordillera-last-release-'))
let old: Build
let current: Build

beforeAll(async () => {
  const checkout = process.env.TEST_LAST_RELEASE
  old = await (checkout === undefined ? buildLastRelease(buildDirectory) : buildIn(checkout))
  current = await buildIn(fileURLToPath(ROOT))
  expect(old.version).toBe(LAST_RELEASE.version)
  expect(current.version, 'the builds can be told apart').not.toBe(old.version)
}, 600_000)

afterAll(() => rmSync(buildDirectory, { recursive: true, force: true }))

async function expectGates(state: 'pending' | 'open', openKeyspace: (keyspace: string) => Cordillera): Promise<void> {
  for (const [i, [name, call]] of Object.entries(GATED_CALLS).entries()) {
    const db = closedAfterTest(openKeyspace(`gated-${i}`))
    if (state === 'open') await call(db)
    else {
      await expect(call(db), name).rejects.toMatchObject({ code: 'UPGRADE_PENDING' })
      expect(await db.keys().all(), name).toEqual([])
    }
    await db.close()
  }
}

async function command(build: Build, node: NodeProcess, ...args: string[]): Promise<string> {
  const { code, out, err } = await runScript(build.bin, [...args, '--endpoint', node.url])
  expect(code, `"${args.join(' ')}" of ${build.version}: ${out}${err}`).toBe(0)
  return out
}

test('a cluster under load is upgraded, goes back, and is upgraded for good', async () => {
  const { nodes } = await startCluster({ bin: old.bin, initialRanges: 4 })
  const [first, second, third] = nodes as [NodeProcess, NodeProcess, NodeProcess]
  const peers = nodes.map((node) => node.peerAddress)
  const connectTo = (keyspace: string) => connect(peers, { keyspace })
  const writes = new AcknowledgedWrites(peers)
  await Promise.all([writes.start(old), writes.start(current)])

  /** Follows `docs/upgrading.md`. After a kill, one build replays the log that the other wrote. */
  async function restart(node: NodeProcess, build: Build, how: 'stop' | 'kill' = 'stop'): Promise<void> {
    await command(build, node, 'wait', 'stoppable')
    expect((await node[how]()).code).toBe(how === 'stop' ? 0 : null)
    // The node misses these writes, and has to catch up.
    await writes.goOn()
    node.bin = build.bin
    node.start()
    await command(build, node, 'wait', 'ready')
    expect((await node.json('/v1/admin/cluster')).version).toBe(build.version)
    await writes.goOn()
  }

  /** Also writes and reads with the command of each build, and so over HTTP. */
  let commandWrites = 0
  const compare = () =>
    writes.compare(async (values) => {
      for (const build of [old, current]) {
        const sum = await command(build, first, 'kv', 'add', 'count', '--keyspace', 'commands')
        expect(Number(sum)).toBe(++commandWrites)
        const lines = (await command(build, third, 'kv', 'export')).trimEnd().split('\n')
        expect(valuesOf(lines.map((line) => JSON.parse(line)))).toEqual(values)
      }
    })

  async function expectProtocol(protocol: number): Promise<void> {
    for (const node of nodes) {
      const isInUse = async () => (await node.metrics()).get('cordillera_protocol') === protocol
      await eventually(`${node.name} writes protocol ${protocol}`, isInUse)
    }
  }

  await compare()
  await expectGates('pending', connectTo)
  await restart(first, current)
  await restart(second, current, 'kill')
  expect(await command(old, third, 'upgrade', 'status')).toContain('2 of 3 nodes are done')
  await compare()
  await expectGates('pending', connectTo)
  await restart(third, current)
  expect(await command(old, first, 'upgrade', 'hold')).toContain(
    HAS_NEW_PROTOCOL ? 'Each node can still go back' : `Protocol ${LAST_RELEASE.protocol} is finalized`,
  )
  await compare()
  await expectGates('pending', connectTo)
  await expectProtocol(LAST_RELEASE.protocol)

  await restart(first, old, 'kill')
  await restart(second, old)
  await restart(third, old)
  await compare()

  for (const node of nodes) await restart(node, current)
  expect(await command(current, first, 'upgrade', 'finalize')).toContain(`Protocol ${PROTOCOL_NEWEST} is finalized`)
  await expectProtocol(PROTOCOL_NEWEST)
  await expectGates('open', connectTo)
  await writes.start(old)
  await compare()

  if (HAS_NEW_PROTOCOL) {
    await third.stop()
    third.bin = old.bin
    third.start()
    await expect(third.waitUntilReady()).rejects.toThrow(`Start ${current.version}`)
    third.bin = current.bin
    third.start()
    await third.waitUntilReady()
  } else {
    await restart(third, old)
  }
  await compare()
  // A scrub compares the replicas, so it also covers those that served no read.
  await command(current, first, 'scrub')
})

test('an old client works with a cluster that began with the newest protocol', async () => {
  const [node] = (await startCluster({ nodes: 1, initialRanges: 4 })).nodes as [NodeProcess]
  expect(await command(old, node, 'upgrade', 'status')).toContain(`Protocol ${PROTOCOL_NEWEST} is finalized`)
  const writes = new AcknowledgedWrites([node.peerAddress])
  await Promise.all([writes.start(old), writes.start(current)])
  await expectGates('open', (keyspace) => connect(node.peerAddress, { keyspace }))
  await writes.compare()
})

test('processes of both builds share a directory, and take over from each other', async () => {
  const directory = scratchDirectory()
  const openIn = (keyspace: string) => open(directory, { keyspace })
  const writes = new AcknowledgedWrites(directory)
  let owner = await writes.start(old)

  async function handOver(sharer: Writer, how: 'close' | 'kill'): Promise<void> {
    await writes.compare(async () => expect((await sharer.read()).isOwner).toBe(false))
    await writes.goOn()
    await writes.end(owner, how)
    await writes.goOn()
    await writes.compare(async () => expect((await sharer.read()).isOwner).toBe(true))
    owner = sharer
  }

  for (const how of ['close', 'kill'] as const) {
    await expectGates('pending', openIn)
    await handOver(await writes.start(current), how)
    await handOver(await writes.start(old), how)
  }

  await handOver(await writes.start(current), 'close')
  const oldSharer = await writes.start(old)
  await expectGates('open', openIn)
  await writes.goOn()
  await writes.compare()
  await writes.end(oldSharer, 'close')
  await writes.end(owner, 'close')

  // Only a gated call makes a standalone database leave its formats.
  if (Object.keys(GATED_CALLS).length > 0) {
    const { open: openOld } = await import(old.library)
    await expect(openOld(directory).open()).rejects.toMatchObject({ cause: { code: 'DIRECTORY_INVALID' } })
  }
  await writes.start(current)
  await writes.compare()
})
