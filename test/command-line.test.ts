import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { prefixInRange } from './support/range-keys.ts'
import { cordillera } from './support/run-script.ts'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.ts'

/** Runs the admin commands against a real cluster, and checks their output and exit codes. */

async function done(url: string, ...args: string[]): Promise<string> {
  const { code, out, err } = await cordillera({ url }, ...args)
  expect([args, code, err]).toEqual([args, 0, expect.anything()])
  return out
}

async function json(url: string, ...args: string[]) {
  return JSON.parse(await done(url, ...args, '-o', 'json'))
}

test('commands manage ranges, leaders, nodes, settings and keys', async () => {
  const cluster = await startCluster()
  const [one, two] = cluster.nodes.map(({ url }) => url) as [string, string]
  const second = `${await cluster.nodes[1]!.nodeId()}`
  // A neighbouring test can make the disk slow for a while, which is a finding.
  await eventually('a healthy cluster', async () => {
    expect(await done(one, 'status')).toContain('healthy')
    expect(await json(two, 'status')).toMatchObject({ nodeCount: 3, rangeCount: 17, healthy: true })
    return true
  })
  expect((await json(one, 'node', 'ls')).nodes.map(({ nodeId }: { nodeId: number }) => nodeId)).toEqual([1, 2, 3])

  await done(one, 'kv', 'put', 'a8/key', 'value')
  expect(await done(two, 'kv', 'get', 'a8/key')).toBe('value')
  expect(await cordillera({ url: one }, 'kv', 'get', 'nothing')).toMatchObject({
    code: 1,
    err: expect.stringContaining('KEY_NOT_FOUND'),
  })

  const holder = async () => (await json(two, 'range', 'ls', '--key', 'a8')).ranges[0]
  const { rangeId, leader, replicas } = await holder()
  await done(one, 'range', 'split', '--key', 'a8')
  const right = await holder()
  expect(right).toMatchObject({ start: 'a8' })
  expect(right.rangeId).not.toBe(rangeId)
  const again = await json(one, 'range', 'split', '--key', 'a8')
  expect(again.operator.result).toEqual({ left: rangeId, right: right.rangeId })
  await done(two, 'range', 'merge', `${rangeId}`)
  expect((await holder()).rangeId).toBe(rangeId)

  const to = replicas.find(({ nodeId }: { nodeId: number }) => nodeId !== leader).nodeId
  await done(one, 'range', 'transfer-leader', `${rangeId}`, '--to', `${to}`)
  // Repeating a transfer succeeds.
  await done(one, 'range', 'transfer-leader', `${rangeId}`, '--to', `${to}`)
  const explained = await json(one, 'range', 'explain', `${rangeId}`)
  expect(explained.decisions.map(({ kind }: { kind: string }) => kind)).toEqual(
    expect.arrayContaining(['split', 'merge']),
  )
  expect(await cordillera({ url: one }, 'range', 'show', '4711')).toMatchObject({
    code: 1,
    err: expect.stringContaining('NOT_FOUND'),
  })
  expect(await cordillera({ url: one }, 'range', 'move', `${rangeId}`, '--from', '1', '--to', '9')).toMatchObject({
    code: 1,
    err: expect.stringMatching(/^cordillera: (NOT_FOUND|BAD_REQUEST|CONFLICT): /),
  })
  expect((await json(one, 'operator', 'ls')).operators.length).toBeGreaterThan(2)

  const refused = await cordillera({ url: one }, 'node', 'decommission', second)
  expect([refused.code, refused.err]).toEqual([
    1,
    expect.stringContaining('3 replicas on 3 nodes: add a node or lower the replicas setting'),
  ])
  await done(one, 'node', 'drain', second)
  expect((await fetch(`${two}/readyz`)).status).toBe(503)
  expect(await get(two, 'a8/key')).toBe('value')
  await done(one, 'node', 'undrain', second)
  await eventually('the node is ready again', async () => (await fetch(`${two}/readyz`)).status === 200)

  await done(one, 'settings', 'set', 'rangeSplitBytes=33554432')
  expect((await json(two, 'settings', 'show')).rangeSplitBytes).toBe(33_554_432)
  expect(await cordillera({ url: one }, 'settings', 'set', 'nonsense=1')).toMatchObject({
    code: 1,
    err: expect.stringContaining('nonsense'),
  })
  expect(
    new Set(
      (await json(one, 'range', 'ls', '--limit', '100')).ranges.map(({ keyspace }: { keyspace: string }) => keyspace),
    ).size,
  ).toBeGreaterThan(0)
})

test('`range recover --unsafe` revives a range that lost its majority', { tags: 'nightly' }, async () => {
  const cluster = await startCluster({ nodes: 5 })
  const [one] = cluster.nodes
  for (let i = 0; i < 32; i++) await put(one!.url, `${prefixInRange(i)}-${i}`, `${i}`)
  const { ranges } = await one!.json('/v1/admin/ranges?limit=100')
  // The system range has five replicas, so it survives the loss of two nodes.
  const data = ranges.filter(({ rangeId }) => rangeId !== 1)
  const lost: number[] = data[0]!.replicas.slice(0, 2).map(({ nodeId }) => nodeId)
  const stopped = data.filter(({ replicas }) => lost.every((id) => replicas.some(({ nodeId }) => nodeId === id)))
  const ids = await Promise.all(cluster.nodes.map((node) => node.nodeId()))
  const alive = cluster.nodes.find((_, i) => !lost.includes(ids[i]!))!
  const dead = cluster.nodes.filter((_, i) => lost.includes(ids[i]!))
  await Promise.all(dead.map((node) => node.kill()))
  const { rangeId, start } = stopped[0]!
  const key = `${start === '' ? '0' : start}-probe`

  const asked = await cordillera(alive, 'range', 'recover', `${rangeId}`)
  expect([asked.code, asked.err]).toEqual([1, expect.stringContaining('--unsafe')])
  await eventually(
    'the recovery succeeds',
    async () => {
      const { code, err } = await cordillera(alive, 'range', 'recover', `${rangeId}`, '--unsafe', '--yes')
      expect([code, err]).toEqual([0, expect.stringContaining('What may be lost')])
      return true
    },
    60_000,
  )
  await eventually('a write succeeds', () => put(alive.url, key, 'again').then(() => true), 30_000)
  for (const node of dead) node.start()
  for (const node of dead) await node.waitUntilReady(60_000)
  await eventually(
    'every node sees three voters and the new value',
    async () => {
      for (const node of cluster.nodes) {
        expect(await get(node.url, key)).toBe('again')
        const { ranges: shown } = await node.json(`/v1/admin/ranges/${rangeId}`)
        expect(shown[0]!.replicas.map(({ type }) => type)).toEqual(['voter', 'voter', 'voter'])
      }
      return true
    },
    60_000,
  )
  for (let i = 0; i < 32; i++) expect(await get(alive.url, `${prefixInRange(i)}-${i}`)).toBe(`${i}`)
})

test.each([
  ['stdout', '--help', 0],
  ['stderr', 'nonsense', 1],
] as const)('a command exits without a stack trace when its %s is closed', async (closed, command, status) => {
  const child = spawn(process.execPath, [bin, command], { stdio: ['ignore', 'pipe', 'pipe'] })
  child[closed].destroy()
  let printed = ''
  child[closed === 'stdout' ? 'stderr' : 'stdout'].on('data', (chunk) => {
    printed += chunk
  })
  const code = await new Promise((resolve) => child.on('close', resolve))
  expect([code, printed]).toEqual([status, ''])
})

test('a command fails if only a part of its last output fits into the file', () => {
  // The limit is one block of 512 bytes, and the help is longer.
  const args = ['-c', 'ulimit -f 1; "$@" > output', 'sh', process.execPath, bin, 'range', 'ls', '--help']
  const { status, stderr } = spawnSync('sh', args, { cwd: scratchDirectory(), encoding: 'utf8' })
  expect([status, stderr]).toEqual([1, expect.stringContaining('cannot write to standard output')])
})

test.skipIf(process.platform === 'win32')('a file that gets a token is closed to other users', async () => {
  const { url } = (await startCluster({ nodes: 1 })).nodes[0]!
  const file = join(scratchDirectory(), 'output')
  async function modeAfter(...args: string[]): Promise<number> {
    const output = await open(file, 'w')
    afterTest(() => output.close())
    await output.chmod(0o644)
    const child = spawn(process.execPath, [bin, 'user', ...args, '--endpoint', url], {
      stdio: ['ignore', output.fd, 'ignore'],
    })
    expect(await once(child, 'exit')).toEqual([0, null])
    return (await output.stat()).mode & 0o777
  }
  expect(await modeAfter('set', 'ada')).toBe(0o644)
  expect([await modeAfter('token', 'ada'), await modeAfter('token', 'ada', '--json')]).toEqual([0o600, 0o600])
})
