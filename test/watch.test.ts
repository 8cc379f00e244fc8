import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { runInNewContext } from 'node:vm'
import { type Cordillera, connect, open } from 'cordillera'
import { EventSource } from 'eventsource'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { put } from './support/http-client.ts'
import { runScript } from './support/run-script.ts'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.ts'

/** A directory with a program that can import `cordillera`. */
function project(program: string): string {
  const directory = scratchDirectory()
  symlinkSync(fileURLToPath(new URL('../node_modules', import.meta.url)), join(directory, 'node_modules'))
  writeFileSync(join(directory, 'main.mjs'), program)
  return directory
}

function launch(args: readonly string[], cwd?: string) {
  const child = spawn(process.execPath, args, { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const exited = once(child, 'exit')
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
  }
  const launched = { out: '', kill }
  child.stdout.on('data', (chunk) => {
    launched.out += chunk
  })
  afterTest(kill)
  return launched
}

function closing(db: Cordillera): Cordillera {
  afterTest(() => db.close())
  return db
}

test('watches, a mirror and the example of the guide survive the death of any process', async () => {
  const { nodes } = await startCluster({ initialRanges: 4 })
  const addresses = nodes.map(({ peerAddress }) => peerAddress)
  const endpoint = ['--endpoint', nodes[0]!.url]
  const db = closing(connect(addresses))
  await db.put('order:old', 'early bird')

  const guide = readFileSync(new URL('../packages/cordillera/docs/watch.md', import.meta.url), 'utf8')
  const directory = project(/\/\/ indexer\.mjs\n.*?(?=```)/s.exec(guide)![0])
  let indexer = launch(['main.mjs', ...addresses], directory)
  const command = launch([bin, 'kv', 'watch', '--key', '0count', '--initial', ...endpoint])
  const mirror = await db.mirror()
  const watch = db.watch()
  const source = new EventSource(`${nodes[0]!.url}/v1/watch?key=0count`)
  afterTest(() => source.close())
  const counts: string[] = []
  source.addEventListener('change', ({ data }) => counts.push(JSON.parse(data).events[0].value))
  await once(source, 'progress')
  await eventually('the command watches', () => command.out.includes('reset'))

  const written: object[] = []
  let isWriting = true
  const writing = (async () => {
    for (let n = 0; isWriting; n++) {
      const key = `order:${n % 20}`
      const order = n % 7 === 0 ? ({ type: 'del', key } as const) : ({ type: 'put', key, value: `item n${n}` } as const)
      const batch = [{ type: 'put', key: '0count', value: `${n}` } as const, order]
      await db.batch(batch)
      written.push(batch)
      await pause(25)
    }
  })()
  const progress = (): Promise<boolean> => {
    const goal = written.length + 10
    return eventually('the mirror advances', () => Number(mirror.get('0count')) > goal, 60_000)
  }
  for (const node of nodes) {
    await progress()
    await node.kill()
    await progress()
    const latest = `put 0count ${written.length}\n`
    await eventually('the command uses another node', () => command.out.includes(latest), 60_000)
    await indexer.kill()
    indexer = launch(['main.mjs', ...addresses], directory)
    node.start()
    await node.waitUntilReady()
  }
  isWriting = false
  await writing

  for (const batch of written) expect((await watch.next()).value?.events).toEqual(batch)
  await mirror.sync()
  expect(new Map(mirror)).toEqual(new Map(await db.iterator().all()))
  await eventually('the command catches up', () => command.out.endsWith(` ${written.length - 1}\n`))
  expect(command.out.match(/(?<=^\d+ ).*/gm)).toEqual(['reset', ...written.map((_, n) => `put 0count ${n}`)])
  await eventually('the EventSource catches up', () => counts.length >= written.length)
  expect(counts).toEqual(written.map((_, n) => `${n}`))

  const index = closing(open(join(directory, 'index')))
  const { version } = (await db.getEntry('0count'))!
  await eventually('the index catches up', async () => Number(await index.get('version')) >= version)
  const orders = await db.iterator({ gte: 'order:' }).all()
  const words = orders.flatMap(([key, value]) => value.split(' ').map((word) => `word:${word}:${key}`))
  expect(await index.keys({ gte: 'word:' }).all()).toEqual(words.sort())

  expect(await db.get('order:old', { maxStalenessMs: 1_000 })).toBe('early bird')
  const stale = await runScript(bin, ['kv', 'get', 'order:old', '--max-staleness-ms', '1000', ...endpoint])
  expect(stale.out).toBe('early bird')
  const tooOld = await runScript(bin, ['kv', 'watch', '--since', '1', ...endpoint])
  expect(tooOld).toMatchObject({ code: 1, err: expect.stringContaining('COMPACTED') })

  // A graceful stop ends a stream, and another node continues it.
  const hashed = 'keyspace=log&hashed=true'
  const stream = await nodes[1]!.fetch(`/v1/watch?${hashed}`)
  expect(await nodes[1]!.stop()).toMatchObject({ code: 0 })
  const { error } = JSON.parse((await stream.text()).trimEnd().split('\n').at(-1)!)
  expect(error.code).toBe('UNAVAILABLE')
  for (const key of 'cab') await put(nodes[0]!.url, `${key}?${hashed}`, 'two words')
  const resumed = launch([
    bin,
    'kv',
    'watch',
    '--keyspace=log',
    '--hashed',
    `--since=${error.details.version}`,
    ...endpoint,
  ])
  await eventually('the stream resumes', () => resumed.out.includes('put b'))
  expect(resumed.out.match(/put .*/g)).toEqual([...'cab'].map((key) => `put ${key} "two words"`))
})

test('a watch keeps its process alive, and continues when the owner of the directory dies', async () => {
  const directory = project(`
    import { open } from 'cordillera'
    for await (const { events } of open('./data').watch({ initial: true })) console.log(events.map(({ key }) => key))`)
  const owner = launch(['main.mjs'], directory)
  await eventually('the owner watches', () => owner.out === '[]\n')
  const db = closing(open(join(directory, 'data')))
  const watch = db.watch()
  const mirror = await db.mirror()
  await db.put('a', '1')
  await eventually('the owner sees the write', () => owner.out.includes("'a'"))
  await owner.kill()
  await db.put('b', '2')
  for (const key of 'ab') expect((await watch.next()).value?.events).toMatchObject([{ key }])
  await mirror.sync()
  expect(Object.fromEntries(mirror)).toEqual({ a: '1', b: '2' })
})

test('the EventSource of the guide goes on after the 502 of a proxy', async () => {
  const { nodes } = await startCluster({ nodes: 1 })
  const { url } = nodes[0]!
  await put(url, 'flags/a', 'on')
  let requests = 0
  const proxy: typeof fetch = async (...args) => (requests++ === 0 ? new Response('', { status: 502 }) : fetch(...args))
  class Proxied extends EventSource {
    constructor(path: string) {
      super(url + path, { fetch: proxy })
      afterTest(() => this.close())
    }
  }
  const guide = readFileSync(new URL('../packages/cordillera/docs/watch.md', import.meta.url), 'utf8')
  const example = guide.split(/```(?:js)?\n/).find((code) => code.includes('new EventSource('))!
  const shown = await new Promise((log) =>
    runInNewContext(example, { EventSource: Proxied, console: { log }, setTimeout: setImmediate }),
  )
  expect(shown).toMatchObject({ reset: true, events: [{ key: 'flags/a', value: 'on' }] })
})
