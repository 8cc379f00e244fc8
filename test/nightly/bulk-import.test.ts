import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ClassicLevel } from 'classic-level'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { bin, LocalCluster } from '../../tools/local-cluster.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const ENTRIES = 1_000_000
const keyAt = (i: number) => `${i}`.padStart(16, '0')
const valueAt = (i: number) => keyAt(i).repeat(16)

test('an import splits a new cluster first, and copies every entry', { timeout: 600_000 }, async () => {
  const directory = scratchDirectory()
  const source = new ClassicLevel(join(directory, 'source'))
  await source.open()
  for (let from = 0; from < ENTRIES; from += 1_000) {
    const batch = source.batch()
    for (let i = from; i < from + 1_000; i++) batch.put(keyAt(i), valueAt(i))
    await batch.write()
  }
  await source.close()
  const cluster = await LocalCluster.create({ directory })
  afterTest(() => cluster.close())
  await cluster.start()
  const node = cluster.nodes[0]!

  const startedAt = performance.now()
  await promisify(execFile)(process.execPath, [bin, 'import', source.location, '--connect', node.peerAddress])
  console.log(`The import took ${Math.round(performance.now() - startedAt)} ms.`)

  expect((await node.json('/v1/admin/ranges?keyspace=default')).ranges).toHaveLength(6)
  // The import's own splits need no operator, so any would be a range that had grown too large.
  const { operators } = await node.json('/v1/admin/operators')
  expect(operators.filter(({ kind }) => kind === 'split')).toEqual([])
  const db = connect(node.peerAddress)
  afterTest(() => db.close())
  let count = 0
  for await (const [key, value] of db.iterator()) {
    if (key !== keyAt(count) || value !== valueAt(count)) expect.fail(`entry ${count} is wrong: ${key}`)
    count++
  }
  expect(count).toBe(ENTRIES)
})
