import { Buffer } from 'node:buffer'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { promised } from '@cordillera/base'
import { afterEach, expect, test } from 'vitest'
import { ALL, EtcdFixture, RecordedWatchStream } from './testing/etcd-fixture.js'
import { PREFIX } from './workloads/requests.js'

const { poolSize } = Buffer
const LARGE_POOL_BYTES = 1 << 20
const ROUNDS = 3

afterEach(() => {
  Buffer.poolSize = poolSize
})

/** Fills Node's pool with garbage, as replies do, and returns the next pool. */
function startPool(): WeakRef<ArrayBufferLike> {
  const { buffer } = Buffer.allocUnsafe(1)
  for (;;) {
    const next = Buffer.allocUnsafe(Buffer.poolSize >> 2).buffer
    if (next !== buffer) return new WeakRef(next)
  }
}

/** Makes many kinds of writes in a cluster of three nodes, and calls `before` ahead of each. */
async function runWrites(before: (name: string) => void): Promise<EtcdFixture> {
  const etcd = await EtcdFixture.start({ segmentBytes: 4 << 20 })
  const { world } = etcd
  await world.watch()
  const stream = new RecordedWatchStream(etcd)
  const { watchId } = await stream.create(ALL)
  const modify = (key: string, step: { step: 'add'; by: number } | { step: 'touch'; ttlMs: number }) =>
    world.settle(promised<number>((done) => world.node.router.modify(PREFIX + key, step, world.deadlineMs, done)))
  const writes: Record<string, (key: string) => Promise<unknown>> = {
    small: (key) => world.put(key, 'v'),
    medium: (key) => world.put(key, 'v'.repeat(3_000)),
    large: (key) => world.put(key, 'v'.repeat(20_000)),
    idempotent: (key) => world.put(key, 'v', { idempotency: Buffer.alloc(32, key) }),
    transaction: (key) => world.settle(world.batch([`\x01${key}`, `\xfe${key}`], 'v')),
    counter: (key) => modify(key, { step: 'add', by: 1 }),
    touch: (key) => world.put(key, 'v'.repeat(3_000)).then(() => modify(key, { step: 'touch', ttlMs: 600_000 })),
    etcd: (key) => etcd.put(key, 'v').then(() => etcd.put(key, 'v'.repeat(3_000))),
  }
  for (let round = 0; round < ROUNDS; round++) {
    for (const [name, write] of Object.entries(writes)) {
      before(name)
      await write(`${round}${name}`)
    }
  }
  await stream.synced(watchId)
  // These belong to the client, not to a node.
  stream.messages.length = 0
  return etcd
}

test("no kind of write keeps Node's buffer pool alive", async () => {
  setFlagsFromString('--expose-gc')
  const gc = runInNewContext('gc')
  Buffer.poolSize = LARGE_POOL_BYTES
  const pools: [name: string, pool: WeakRef<ArrayBufferLike>][] = []
  const { world } = await runWrites((name) => pools.push([name, startPool()]))
  startPool()
  await world.pass(100)
  // A weak reference holds its target until the turn ends.
  await new Promise(setImmediate)
  gc()
  expect(pools.filter(([, pool]) => pool.deref() !== undefined).map(([name]) => name)).toEqual([])
  expect(world.cluster.isReady()).toBe(true)
})
