import dns from 'node:dns'
import { afterEach, expect, test, vi } from 'vitest'
import { until } from './testing/real-clock.js'
import { RecordingTransport } from './testing/recording-transport.js'

const members: RecordingTransport[] = []
afterEach(async () => {
  vi.restoreAllMocks()
  await Promise.all(members.splice(0).map(({ transport }) => transport.close()))
})

/** The name server answers only when the test lets it. */
async function withSilentNameServer() {
  const [a, b] = [
    await RecordingTransport.start(1, { limits: { handshakeMs: 300 } }),
    await RecordingTransport.start(2),
  ]
  members.push(a.identify(), b.identify())
  const answers: (() => void)[] = []
  const lookup = (_host: string, _options: unknown, done: (error: null, found: dns.LookupAddress[]) => void) =>
    void answers.push(() => done(null, [{ address: '127.0.0.1', family: 4 }]))
  vi.spyOn(dns, 'lookup').mockImplementation(lookup as unknown as typeof dns.lookup)
  return { a, answers, address: `b.test:${b.transport.address!.port}` }
}

test('a dial outwaits a slow look-up, and a redial needs no answer', async () => {
  const { a, answers, address } = await withSilentNameServer()
  a.transport.setPeers(new Map([[2, address]]))
  await until(() => a.transport.slowLookUp !== undefined, 'the look-up is slow')
  expect(a.lines.filter(({ event }) => event === 'dial-failed')).toEqual([])
  answers.shift()!()
  await until(() => a.up.has(2), 'the nodes are connected')
  expect(a.warned('dns-lookup-slow')).toMatchObject([{ host: 'b.test' }])
  a.transport.disconnect(2)
  await until(() => a.events.length >= 3 && a.up.has(2), 'the nodes are connected again')
  expect(answers).toHaveLength(1)
})

test('a one-shot request names the look-up as the cause of a timeout, and then uses its late answer', async () => {
  const { a, answers, address } = await withSilentNameServer()
  await expect(a.transport.sendOneShot(address, Uint8Array.of(1), 20)).rejects.toThrow(
    'the DNS look-up takes more than',
  )
  answers.shift()!()
  expect([...(await a.transport.sendOneShot(address, Uint8Array.of(1), 5_000))]).toEqual([1])
})
