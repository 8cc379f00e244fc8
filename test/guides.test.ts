import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type { RangeInfo, RangesPage } from '@cordillera/api'
import { expect, test } from 'vitest'
import { bin, freePorts } from '../tools/local-cluster.ts'
import { demoFlags, startDemo } from './support/demo.ts'
import { guideBlocks } from './support/manifests.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const repository = fileURLToPath(new URL('..', import.meta.url))
const run = promisify(execFile)

/**
 * Runs the programs and commands of a page in order, on free ports, and returns what each printed.
 * With `until`, it stops at that heading.
 */
async function follow(page: string, until?: string): Promise<string[]> {
  const cwd = scratchDirectory()
  // This stands in for `npm install`, which `git-url.test.ts` covers.
  symlinkSync(join(repository, 'node_modules'), join(cwd, 'node_modules'))
  const shown = ['7070', '7071', '7072', '7100', '7101', '7102']
  const free = await freePorts(shown.length)
  const whole = readFileSync(join(repository, 'packages/cordillera/docs', page), 'utf8')
  const original = until === undefined ? whole : whole.split(`\n## ${until}\n`)[0]!
  const text = original.replace(/\b7[01]\d\d\b/g, (port) => String(free[shown.indexOf(port)]))
  const options = { cwd, env: { ...process.env, CORDILLERA_ENDPOINT: `127.0.0.1:${free[0]}` } }
  const printed: string[] = []
  const nodes: ChildProcess[] = []
  for (const [step, language, code = ''] of text.matchAll(/^```(js|sh)\n([\s\S]*?)^```$|Ctrl-C in the first/gm)) {
    if (step.startsWith('Ctrl-C')) await stop(nodes[0]!, 'SIGINT')
    if (language === 'js')
      printed.push((await run(process.execPath, ['--input-type=module', '-e', code], options)).stdout)
    if (language !== 'sh') continue
    for (const line of code.trim().split('\n')) {
      if (line === 'npm install git+file:///path/to/checkout') continue
      expect(line).toMatch(/^npx cordillera /)
      const args = [bin, ...line.split(' ').slice(2)]
      if (args[1] === 'start') {
        const node = spawn(process.execPath, args, { ...options, stdio: ['ignore', 'ignore', 'inherit'] })
        afterTest(() => stop(node, 'SIGKILL'))
        nodes.push(node)
      } else printed.push((await run(process.execPath, args, options)).stdout)
    }
  }
  return printed
}

async function stop(node: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (node.kill(signal)) await once(node, 'exit')
}

test('"Coming from classic-level" moves the data, and its test passes', async () => {
  const [moved, inMemory] = (await follow('classic-level.md')).slice(-2)
  expect(moved).toBe('{ born: 1815 }\n')
  expect(inMemory).toContain(' pass 1')
})

test.each([
  ['classic-level.md', 'TypeScript'],
  ['modelling.md', 'In TypeScript'],
])('the TypeScript example of %s compiles', async (page, heading) => {
  const cwd = scratchDirectory()
  symlinkSync(join(repository, 'node_modules'), join(cwd, 'node_modules'))
  writeFileSync(join(cwd, 'example.mts'), guideBlocks(page, heading)[0]!)
  const flags = ['--strict', '--noEmit', '--skipLibCheck', '--module', 'nodenext', '--types', 'node']
  const complaints = await run(join(repository, 'node_modules/.bin/tsc'), ['example.mts', ...flags], { cwd }).then(
    ({ stdout }) => stdout,
    (error) => error.stdout || error.message,
  )
  expect(complaints).toBe('')
})

test('"Read and write" prints what it says', async () => {
  expect(await follow('reading-and-writing.md')).toEqual([
    "cart:ada [ 'tea' ] expires\ncart:grace [ 'coffee' ] stays\n",
    "{ likes: 1000 }\n{ likes: 1000, title: 'Hello' }\nundefined\n",
    'Float32Array(2) [ 0.5, 2 ]\n',
    '10\n10\n',
    '[ 5, 5 ]\n',
  ])
})

test('"Transactions, versions and ordering" prints what it says', async () => {
  expect(await follow('transactions.md')).toEqual([
    '[ 30, 70 ]\n',
    expect.stringMatching(/^(visits \{ attempts: 2, conflicts: 1, waitedMs: [\d.]+ \}\n){2}$/),
    '10\n',
    'VERSION_MISMATCH\nHello!\n',
  ])
})

test('"The data directory" ships a read-only copy', async () => {
  expect(await follow('data-directory.md', 'Import from classic-level')).toEqual(['Peru\nLEVEL_READONLY\n'])
})

test('"Trade durability for speed" runs its example', async () => {
  expect(await follow('durability.md')).toEqual([''])
})

test('"Backup and restore" undoes a mistake, and restores into a new directory', async () => {
  const printed = await follow('backup.md')
  expect([printed[0], printed.at(-1)]).toEqual(['Ada\n', expect.stringContaining('1 entry written')])
})

test('"From one process to a cluster" survives the first node, and replaces it', async () => {
  const [throughClient, throughSurvivor, throughMember] = (await follow('cluster.md')).slice(-3)
  expect(throughClient).toBe('from one process\n')
  expect(throughSurvivor?.trim()).toBe('from a cluster')
  expect(throughMember).toBe('from a cluster\n')
})

test('"Counters, locks and elections" prints what it says', async () => {
  const [limit, soldOut, balance, election, , sum, , job] = await follow('coordination.md')
  expect(soldOut).toBe('stock/tea\n')
  expect([limit, balance, sum, job]).toEqual(['ok\nok\nok\ntoo many requests\n', '42\n', '5\n', 'working\n'])
  expect(election).toBe('10.0.0.5\nno longer leading\nnobody leads\n')
})

test('the put of "Overload" repeats only requests that wrote nothing, and gives up in the end', async () => {
  const statuses = [429, 503, 204, 504, ...Array<number>(30).fill(429)]
  const server = createServer((_, res) => res.writeHead(statuses.shift() ?? 500, { 'Retry-After': '0' }).end())
  afterTest(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const page = readFileSync(join(repository, 'packages/cordillera/docs/overload.md'), 'utf8')
  const [, put] = /^```js\n([\s\S]*?)^```$/m.exec(page)!
  const code = `${put}for (let i = 0; i < 3; i++) console.log(String((await put('${url}', 'x')).status))`
  expect((await run(process.execPath, ['--input-type=module', '-e', code])).stdout).toBe('204\n504\n429\n')
  expect(statuses).toEqual([])
})

const modelling = readFileSync(join(repository, 'packages/cordillera/docs/modelling.md'), 'utf8')
const recipes = [...modelling.matchAll(/^```js\n([\s\S]*?)^```$/gm)].map(([, code]) => code!)

/** Runs the recipe that contains `marker`, and then `checks` before it closes the database. */
async function extendRecipe(marker: string, checks: string): Promise<void> {
  const recipe = recipes.find((code) => code.includes(marker))!
  const code = `import assert from 'node:assert/strict'\n${recipe.replace(/await db.close\(\)\n$/, '')}`
  const { stdout } = await run(
    process.execPath,
    ['--input-type=module', '-e', `${code}${checks}\nawait db.close()\nconsole.log('checked')`],
    { cwd: repository },
  )
  expect(stdout).toMatch(/checked\n$/)
}

test('"Model your data" prints what its comments say', async () => {
  const said = recipes.map((code) => code.match(/(?<=^\/\/ ).*\n/gm)!.join(''))
  expect(said).toHaveLength(6)
  expect(await follow('modelling.md')).toEqual(said)
})

test('the buckets of "Model your data" share ascending keys evenly, and are read back in order', () =>
  extendRecipe(
    'const BUCKETS',
    `const ids = Array.from({ length: 1600 }, (_, i) => 16_000 * (i + 1))
    await events.batch(ids.map((id) => ({ type: 'put', key: keyOf(id), value: String(id) })))
    for (let bucket = 0; bucket < BUCKETS; bucket++)
      assert.ok((await events.keys({ prefix: [bucket] }).all()).length > 50)
    assert.deepEqual(await readFrom(ids[100], 300), ids.slice(100, 400).map(String))`,
  ))

test('the compound keys of "Model your data" sort by their parts, and a prefix matches whole parts', () =>
  extendRecipe(
    "const prefix = ['ada']",
    `const names = ['', '\\0', '!', '"', 'a', 'a\\0', 'a b', 'ab', 'é', '😀']
    const numbers = [-(2 ** 53), -10, -2, -0.5, 0, 0.1, 2, 10, 2 ** 53]
    const keys = names.flatMap((name) => numbers.flatMap((n) => [[name, n], [name, n, 'x'], [name, n, false]]))
    const [level, sibling] = ['s', 's2'].map((name) => db.sublevel(name, { keyEncoding: 'tuple' }))
    for (const one of [level, sibling]) await one.batch(keys.map((key) => ({ type: 'put', key, value: '' })))
    assert.deepEqual(await level.keys().all(), keys)
    for (const name of names) {
      assert.deepEqual(await level.keys({ prefix: [name] }).all(), keys.filter((key) => key[0] === name))
      for (const n of numbers)
        assert.deepEqual(await level.keys({ prefix: [name, n] }).all(), [[name, n], [name, n, 'x'], [name, n, false]])
    }

    assert.equal((await orders.mirror({ prefix })).size, 3)
    const watch = orders.watch({ prefix })
    await orders.put(['adam', 2], '')
    await orders.put(['ada', 3], '')
    assert.deepEqual((await watch.next()).value.events.map(({ key }) => key), [['ada', 3]])
    await orders.clear({ prefix })
    assert.deepEqual(await orders.keys().all(), [['adam', 1], ['adam', 2]])

    for (const [keyEncoding, first] of [['utf8', 'ada,10'], ['json', ['ada', 10]]]) {
      const plain = db.sublevel(keyEncoding, { keyEncoding })
      for (const n of [2, 10]) await plain.put(['ada', n], '')
      assert.deepEqual((await plain.keys().all())[0], first)
    }`,
  ))

test('the index of "Model your data" stays right under concurrent moves and deletes', () =>
  extendRecipe(
    'function setUser',
    `const cities = ['London', 'York', 'Yorkshire']
    let attempts = 0
    const transaction = db.transaction.bind(db)
    db.transaction = (run) => transaction((tx) => (attempts++, run(tx)))
    await Promise.all(Array.from({ length: 8 }, async (_, caller) => {
      for (let i = 0; i < 25; i++) {
        const city = cities[(caller + i) % 4]
        await setUser('u' + (i % 3), city && { city })
        for (const user of await usersIn(cities[i % 3])) assert.equal(user?.city, cities[i % 3])
      }
    }))
    assert.ok(attempts > 400, 'some callers have conflicted')
    const expected = (await users.iterator().all()).map(([id, { city }]) => [city, id])
    assert.deepEqual((await byCity.keys().all()).sort(), expected.sort())

    const byEmail = db.sublevel('by-email')
    const claims = await Promise.allSettled(['a', 'b', 'c'].map((id) => byEmail.transaction(async (tx) => {
      if (await tx.has('ada@example.com')) throw new Error('taken')
      await tx.put('ada@example.com', id)
    })))
    assert.deepEqual(claims.map(({ reason }) => reason?.message).sort(), ['taken', 'taken', undefined])`,
  ))

test('the total of "Model your data" matches the orders in every snapshot', () =>
  extendRecipe(
    'function placeOrder',
    `await Promise.all(Array.from({ length: 20 }, async (_, caller) => {
      for (let i = 0; i < 10; i++) {
        await placeOrder('shop', 'new-' + (caller >> 1) + '-' + i, 250) // two callers place each order
        const snapshot = db.snapshot()
        const total = await db.get(['shop', 'revenue'], { snapshot })
        const placed = await db.count({ prefix: ['shop', 'order'], snapshot })
        await snapshot.close()
        assert.equal(total, placed * 250)
      }
    }))
    assert.equal(await db.get(['shop', 'revenue']), 100 * 250)`,
  ))

test("the README's example runs, and its commands work beside the demo", async () => {
  const cwd = scratchDirectory()
  symlinkSync(join(repository, 'node_modules'), join(cwd, 'node_modules'))
  const readme = readFileSync(join(repository, 'README.md'), 'utf8')
  const [, example] = /^```js\n([\s\S]*?)^```$/m.exec(readme)!
  expect((await run(process.execPath, ['--input-type=module', '-e', example!], { cwd })).stdout).toBe('[ 70, 30 ]\n')

  const flags = await demoFlags(4)
  const { url, printed } = await startDemo(flags)
  const http = flags[flags.indexOf('--http-port') + 1]
  const ports: Record<string, unknown> = { 7070: http, 7080: new URL(url).port }
  const options = { cwd, env: { ...process.env, CORDILLERA_ENDPOINT: `127.0.0.1:${http}` } }
  const shell = (line: string) => run('sh', ['-c', line.replace('npx cordillera', `node "${bin}"`)], options)
  const lines = readme.replace(/\b7[01]\d\d\b/g, (port) => String(ports[port])).match(/^(?:curl|npx) .*/gm)!
  await shell('npx cordillera range split 2 --keyspace tour --key 5') // as the tour leaves it
  const nodeUrl = `http://127.0.0.1:${http}`
  for (const line of lines) {
    const before = line.includes('/split') ? await loadedRanges(nodeUrl) : []
    // Each connection has a random prefix for its keys, so the test needs all 64 of them.
    const { stdout } = await shell(line.replace(/ -d \d+/, ' -a 640 --json').replace(/^curl/, 'curl --fail'))
    if (line.includes('autocannon')) {
      expect(JSON.parse(stdout)).toMatchObject({ '2xx': 640 })
      const loaded = await loadedRanges(nodeUrl)
      expect(loaded.length).toBeGreaterThanOrEqual(7)
      expect(new Set(loaded.map(({ leader }) => leader)).size).toBeGreaterThan(1)
    }
    if (line.includes('/split')) {
      expect(JSON.parse(stdout)).toMatchObject({ operator: { state: 'done' } })
      expect(await loadedRanges(nodeUrl), 'both halves hold keys of the load').toHaveLength(before.length + 1)
    }
    if (line.includes('/plan')) expect(JSON.parse(stdout)).toMatchObject({ feasible: true })
    if (line.includes('/rebalance ')) expect(JSON.parse(stdout).nodes).toHaveLength(4)
  }
  expect(JSON.parse((await shell('npx cordillera kv scan --limit 1000 -o json')).stdout).entries).toHaveLength(641)
  expect(printed()).toContain(/npx cordillera range scatter( \w)+/.exec(readme)![0])
})

test('the requests of "Use the admin API" succeed', async () => {
  const flags = await demoFlags(4)
  await startDemo([...flags, '--nodes', '4'])
  const page = readFileSync(join(repository, 'packages/cordillera/docs/admin-api.md'), 'utf8')
  const env = { ...process.env }
  let printed = ''
  const answer = () => JSON.parse(printed)
  const holders = () => (answer().ranges[0] as RangeInfo).replicas.map(({ nodeId }) => nodeId)
  // The reader copies the ids from the last answer.
  const variables: Record<string, (shown: string) => unknown> = {
    ADMIN: (shown) => shown.replace('7070', flags[flags.indexOf('--http-port') + 1]!),
    RANGE: () => answer().ranges[0].rangeId,
    LEFT: () => answer().operator.result.left,
    RIGHT: () => answer().operator.result.right,
    FROM: () => holders()[0],
    TO: () => [1, 2, 3, 4].find((nodeId) => !holders().includes(nodeId)),
    OPERATOR: () => answer().operator.operatorId,
    VERSION: () => answer().ranges[0].epoch.version,
  }
  for (const [line, name, shown] of page.matchAll(/^curl .*|^([A-Z]+)=(\S+)/gm)) {
    if (name !== undefined) {
      env[name] = String(variables[name]!(shown!))
      continue
    }
    const request = () => run('sh', ['-c', `${line} --fail`], { env })
    printed = (await request()).stdout
    if (!line.includes('wait=true')) continue
    expect(answer().operator.state, line).toBe('done')
    if (line.includes('/merge')) await expect(request()).rejects.toThrow('409')
    else expect(JSON.parse((await request()).stdout).operator.state, line).toBe('done')
  }
  expect(Object.keys(env)).toEqual(expect.arrayContaining(Object.keys(variables)))
})

/** The ranges that hold keys of the README's load test. */
async function loadedRanges(nodeUrl: string) {
  const read = async <Body>(path: string) => (await (await fetch(nodeUrl + path)).json()) as Body
  const { entries } = await read<{ entries: { key: string }[] }>('/v1/kv?limit=1000')
  const keys = entries.map(({ key }) => key).filter((key) => key.endsWith('.txt'))
  const { ranges } = await read<RangesPage>('/v1/admin/ranges?keyspace=default')
  return ranges.filter(({ start, end }) => keys.some((key) => key >= start && (end === null || key < end)))
}
