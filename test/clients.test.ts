import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { prefixInRange } from './support/range-keys.ts'
import { afterTest, newNode, startCluster } from './support/scratch.ts'

const KEYS = Array.from({ length: 16 }, (_, i) => `${prefixInRange(i)}-key`)

test('a connect() client keeps working when nodes die, change address or all restart', async () => {
  const cluster = await startCluster()
  const [first, second, third] = cluster.nodes as [Node, Node, Node]
  const db = connect(first.peerAddress, { valueEncoding: 'json' })
  afterTest(() => db.close())
  const writeAll = (value: string): Promise<unknown> => Promise.all(KEYS.map((key) => db.put(key, value)))
  await writeAll('begin')

  const writing = writeAll('while one dies')
  await third.kill()
  await writing
  const moved = await newNode({
    name: 'node-3',
    directory: `${third.dataPath}/..`,
    flags: ['--join', first.peerAddress],
  })
  moved.start()
  await moved.waitUntilReady()
  // From here on, every majority needs the node that moved.
  await second.kill()
  await writeAll('moved')

  await Promise.all([first.stop(), moved.stop()])
  const waiting = db.getMany(KEYS)
  for (const node of [first, second, moved]) node.start()
  expect(await waiting).toEqual(KEYS.map(() => 'moved'))
  expect((await db.keys().all()).length).toBe(KEYS.length)
})

type Node = Awaited<ReturnType<typeof newNode>>
