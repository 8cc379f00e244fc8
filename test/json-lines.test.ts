import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { connect } from 'cordillera'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { afterTest, startCluster } from './support/scratch.ts'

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

const anyBytes = fc.oneof(
  fc.uint8Array().map((bytes) => Buffer.from(bytes)),
  fc.string({ unit: 'binary' }).map((string) => Buffer.from(string)),
  fc.constantFrom(0, 0x22, 0xff).map((byte) => Buffer.alloc(4_096, byte)),
)
const anyPut = (key: fc.Arbitrary<Buffer>) =>
  fc.record(
    { key, value: anyBytes, expiresAt: fc.integer({ min: 4e12, max: Math.floor(Number.MAX_SAFE_INTEGER / 1_000) }) },
    { requiredKeys: ['key', 'value'] },
  )

/** Each run starts three commands, so there are few runs with many entries. */
async function expectAnyEntryToRoundTrip({ url, peerAddress }: { url: string; peerAddress: string }): Promise<void> {
  const options = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
  const source = connect<Buffer, Buffer>(peerAddress, { keyspace: 'source', ...options })
  const target = connect<Buffer, Buffer>(peerAddress, { keyspace: 'target', ...options })
  const puts = fc.array(anyPut(anyBytes), { minLength: 200 })
  const property = fc.property(anyPut(fc.constant(Buffer.alloc(0))), puts, async (ofEmptyKey, others) => {
    await Promise.all([source.clear(), target.clear()])
    await source.batch([ofEmptyKey, ...others].map((put) => ({ type: 'put' as const, ...put })))
    const exported = await kv(url, ['export', '--keyspace', 'source'])
    await kv(url, ['import', '--keyspace', 'target'], exported)
    const asHex = { keyEncoding: 'hex', valueEncoding: 'hex' }
    expect(await target.iterator(asHex).all()).toEqual(await source.iterator(asHex).all())
    expect(await kv(url, ['export', '--keyspace', 'target'])).toBe(exported)
  })
  await fc
    .assert(property, { numRuns: 2, endOnFailure: true })
    .finally(() => Promise.all([source.close(), target.close()]))
}

test('an export and an import keep all bytes and expiries', async () => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const expiresAt = Date.now() + 3_600_000
  const entries = [
    { key: '\x00\n', value: '\x1b[2J\x7f\x9b\u2028\u202e\r\n😀' },
    { key: 'empty', value: '' },
    { key: 'expires', value: 'v', expiresAt },
    { key: 'photo', value: 'gAE', valueEncoding: 'base64url' },
    { key: '\ufeffmark', value: '\ufeff' },
    { key: '_gA', value: '{"qty":17}', keyEncoding: 'base64url' },
    { key: '_wA', value: 'gAE', expiresAt, keyEncoding: 'base64url', valueEncoding: 'base64url' },
  ]
  const gone = [
    { key: 'empty', value: 'replaced', expiresAt },
    { key: 'past', value: 'v', expiresAt: 1 },
  ]
  await kv(node.url, ['import'], linesOf([...gone, ...entries]))
  const exported = await kv(node.url, ['export'])
  expect(parsed(exported)).toEqual(entries)
  expect(exported).not.toContain('\x9b')
  expect(parsed(await kv(node.url, ['export', '--prefix', '\\xef']))).toEqual([entries[4]])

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

  await expectAnyEntryToRoundTrip(node)
})

test('an import and an export outlive their endpoint, and the export stays one snapshot', {
  tags: 'nightly',
}, async () => {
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
