import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.mjs'
import { eventually } from './support/eventually.js'
import { afterTest, startCluster } from './support/scratch.js'

function startKv(url: string, ...args: string[]) {
  const child = spawn(process.execPath, [bin, 'kv', ...args, '--endpoint', url])
  afterTest(() => void child.kill('SIGKILL'))
  const ended = Promise.all([once(child, 'exit'), text(child.stderr)]).then(([[code], err]) => ({ code, err }))
  return { stdin: child.stdin, stdout: child.stdout, ended }
}

async function kv(url: string, args: string[], input?: string): Promise<string> {
  const { stdin, stdout, ended } = startKv(url, ...args)
  stdin.end(input)
  const out = await text(stdout)
  const { code, err } = await ended
  expect(code, err).toBe(0)
  return out
}

const linesOf = (entries: object[]) => entries.map((entry) => `${JSON.stringify(entry)}\n`).join('')
const parsed = (lines: string) =>
  lines
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line))

test('an export and an import keep all bytes and expiries', async () => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const expiresAt = Date.now() + 3_600_000
  const entries = [
    { key: '\x00\n', value: '\x1b[2J\x7f\x9b\u2028\u202e\r\n😀' },
    { key: 'empty', value: '' },
    { key: 'expires', value: 'v', expiresAt },
    { key: '\ufeffmark', value: '\ufeff' },
    { key: '_wA', value: 'gAE', expiresAt, encoding: 'base64url' },
  ]
  const gone = [
    { key: 'empty', value: 'replaced', expiresAt },
    { key: 'past', value: 'v', expiresAt: 1 },
  ]
  await kv(node.url, ['import'], linesOf([...gone, ...entries]))
  const exported = await kv(node.url, ['export'])
  expect(parsed(exported)).toEqual(entries)
  expect(exported).not.toContain('\x9b')
  expect(parsed(await kv(node.url, ['export', '--prefix', '\\xef']))).toEqual([entries[3]])

  const hashed = ['--keyspace', 'copy', '--hashed']
  // The largest value, with more escapes than the server takes in one operation.
  const largest = linesOf([{ key: '\x00', value: '\x00abc'.repeat(3 << 20) }])
  await kv(node.url, ['import', ...hashed], largest + exported)
  expect((await kv(node.url, ['export', ...hashed])) === largest + exported).toBe(true)
  const stored = await node.fetch('/v1/kv/ff00?encoding=hex&keyspace=copy&hashed=true')
  expect([...new Uint8Array(await stored.arrayBuffer())]).toEqual([0x80, 1])

  const unread = startKv(node.url, 'export')
  unread.stdout.destroy()
  expect(await unread.ended).toEqual({ code: 0, err: '' })
})

test('an import and an export outlive their endpoint, and the export stays one snapshot', async () => {
  const cluster = await startCluster()
  const [one, two] = [cluster.nodes[0]!, cluster.nodes[1]!]
  const all = (value: string) => linesOf(Array.from({ length: 12_000 }, (_, i) => ({ key: `k${10_000 + i}`, value })))
  // One page of these values fills a pipe, so the export waits before it reads its last page.
  const old = all('old'.repeat(40))
  await kv(one.url, ['import'], old)
  const exporting = startKv(one.url, 'export')
  await once(exporting.stdout, 'readable')
  const importing = startKv(one.url, 'import')
  importing.stdin.write(all('newer'))
  await eventually('the first batch', async () => (await (await two.fetch('/v1/kv/k10000')).text()) === 'newer')
  await one.kill()
  importing.stdin.end(all('newest'))
  const afterRetries = { code: 0, err: expect.stringContaining('Retrying') }
  expect(await importing.ended).toEqual(afterRetries)
  const exported = await text(exporting.stdout)
  expect(await exporting.ended).toEqual(afterRetries)
  expect(exported === old).toBe(true)
  expect((await kv(two.url, ['export'])) === all('newest')).toBe(true)
})
