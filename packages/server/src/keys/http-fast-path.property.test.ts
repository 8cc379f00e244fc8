import { Buffer } from 'node:buffer'
import { type Clock, CordilleraError } from '@cordillera/base'
import * as fc from 'fast-check'
import { afterEach, describe, expect, it } from 'vitest'
import { RawConnection, serveFake, type TestServer, testClock } from '../testing/http-client.js'

/** Compares the fast path with `node:http`. An extra header forces a request onto the latter. */
let served: TestServer
afterEach(() => served.close())

interface Asked {
  readonly method: 'GET' | 'PUT' | 'DELETE'
  readonly rawKey: string
  readonly value: Uint8Array
}

const asked: fc.Arbitrary<Asked> = fc.record({
  method: fc.constantFrom('GET', 'PUT', 'DELETE'),
  rawKey: fc.oneof(
    {
      weight: 9,
      arbitrary: fc.constantFrom(
        'a',
        'b',
        'a/../b',
        '%2541',
        'a?',
        '61?encoding=hex',
        'a?keyspace=k',
        'a?keyspace=k&hashed=true',
        'b?timeoutMs=9',
      ),
    },
    {
      weight: 1,
      arbitrary: fc.constantFrom('%zz', '%FF', 'k'.repeat(4_097), 'a?ttlMs=5', 'a?maxStalenessMs=5', 'a?x=1'),
    },
  ),
  value: fc.oneof(fc.uint8Array({ maxLength: 40 }), fc.constant(new Uint8Array(20_000).fill(0xe9))),
})

function bytesOf({ method, rawKey, value }: Asked, ...more: string[]): Buffer {
  const length = method === 'PUT' ? [`Content-Length: ${value.length}`] : []
  const head = [`${method} /v1/kv/${rawKey} HTTP/1.1`, 'Host: x', ...length, ...more].join('\r\n')
  return Buffer.concat([Buffer.from(`${head}\r\n\r\n`), method === 'PUT' ? value : Buffer.alloc(0)])
}

/** Sends the requests one at a time on one connection. */
async function answersTo(port: number, requests: readonly Buffer[]): Promise<string[]> {
  const connection = new RawConnection(port)
  const answers: string[] = []
  for (const request of requests) {
    connection.received = ''
    await connection.write(request).until(({ received }) => isWhole(received))
    answers.push(connection.received.replace(/\r\nDate: \w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT\r\n/, '\r\n'))
  }
  connection.destroy()
  return answers
}

function isWhole(answer: string): boolean {
  const headEnd = answer.indexOf('\r\n\r\n')
  const length = /content-length: (\d+)/i.exec(answer)?.[1] ?? 0
  return headEnd >= 0 && answer.length === headEnd + 4 + Number(length)
}

const ODD_HEADERS = [
  'X-Forwarded-For: 10.0.0.1',
  'X: Content-Length: 3',
  'X:',
  'X: a\nContent-Length: 3',
  'X: a\rb',
  'X: \0',
  ' folded',
  ': x',
  'Content-Length: 0',
  'content-length: 03',
  'Content-Length : 3',
  'Content_Length: 3',
  'Content-Length:\t3',
  'Content-Lengths: 3',
  'TRANSFER-ENCODING: chunked',
  'Transfer_Encoding: chunked',
  'TE: trailers',
  'Trailer: If-Match',
  'Keep-Alive: timeout=1',
  'Connection: Keep-Alive',
  'Connection: keep-alive, close',
  'Proxy-Connection: close',
  'Expect: x',
  'Host: y',
  'Origin: http://evil.example',
  'If: x',
  'If-Anything: x',
  'Range: bytes=1-',
  'Content-Range: x',
  'Content-Encoding: gzip',
]

/** Skips the pause after an overload. */
const unthrottled: Clock = { ...testClock, after: (_, callback) => testClock.after(0, callback) }

describe('plain requests', () => {
  it('get byte for byte the same answers as from node:http', async () => {
    served = await serveFake({}, unthrottled)
    await fc.assert(
      fc.property(
        fc.array(asked, { minLength: 1, maxLength: 12 }),
        fc.constantFrom(undefined, 'OVERLOADED', 'OUTCOME_UNKNOWN'),
        async (requests, code) => {
          served.node.failure = code && new CordilleraError(code, { detail: 'naïve' })
          const runs = []
          for (const more of [[], ['Sec-Fetch-Site: none']]) {
            served.node.data.clear()
            const answers = await answersTo(
              served.port,
              requests.map((request) => bytesOf(request, ...more)),
            )
            // Versions differ between the runs.
            runs.push(answers.map((answer) => answer.replace(/ETag: "\d+"/, 'ETag')))
          }
          expect(runs[0]).toEqual(runs[1])
        },
      ),
      { numRuns: 60 },
    )
  })

  it('have the same answers and effects as in node:http when they are pipelined with odd headers', async () => {
    served = await serveFake()
    const { node, port } = served
    const odd = fc.oneof({ weight: 4, arbitrary: fc.constant('X: 1') }, fc.constantFrom(...ODD_HEADERS))
    const warmUp = (header: string) => `GET /v1/kv/none HTTP/1.1\r\nHost: x\r\n${header}\r\n\r\n`.repeat(8)
    await fc.assert(
      fc.property(fc.array(fc.tuple(asked, odd), { minLength: 1 }), fc.nat(), async (requests, cut) => {
        const bytes = Buffer.concat(requests.map(([request, header]) => bytesOf(request, header)))
        const runs = []
        for (const first of ['X: 1', 'Sec-Fetch-Site: none']) {
          node.data.clear()
          const connection = new RawConnection(port).write(warmUp(first)).write(bytes.subarray(0, cut % bytes.length))
          await connection.until(({ statuses }) => statuses.length >= 8)
          await connection
            .write(bytes.subarray(cut % bytes.length))
            .end()
            .until(({ closed }) => closed)
          runs.push({
            answers: connection.received.replace(/\r\n(Date|ETag|Connection|Keep-Alive): .*/g, ''),
            data: [...node.data].map(([key, { value }]) => [key, Buffer.from(value).toString('hex')]),
            options: [node.guards.splice(0), new Set(node.staleBounds.splice(0))],
          })
        }
        expect(runs[0]).toEqual(runs[1])
      }),
      { numRuns: 150 },
    )
  })

  it('are answered in order when pipelined, at any packet boundary', async () => {
    served = await serveFake()
    const texts = ['one', 'two', 'three', 'four']
    for (const text of texts) await served.send({ method: 'PUT', path: `/v1/kv/${text}`, body: text })
    const gets = texts.map((rawKey) => bytesOf({ method: 'GET', rawKey, value: Buffer.alloc(0) }))
    const bytes = Buffer.concat(gets)
    for (const cut of [1, 30, gets[0]!.length, gets[0]!.length + 1, bytes.length - 1]) {
      const connection = new RawConnection(served.port).write(bytes.subarray(0, cut))
      await served.get('/livez')
      await connection.write(bytes.subarray(cut)).until(({ received }) => received.endsWith('four'))
      expect([...connection.received.matchAll(/\r\n\r\n([a-z]+)/g)].map(([, text]) => text)).toEqual(texts)
      connection.destroy()
    }
  })

  it('are answered before either side closes the connection', async () => {
    served = await serveFake()
    const put = bytesOf({ method: 'PUT', rawKey: 'a', value: Buffer.from('v') })
    const half = await new RawConnection(served.port)
      .write(put)
      .end()
      .until(({ closed }) => closed)
    expect(half.received).toMatch(/^HTTP\/1\.1 204 /)
    const idle = new RawConnection(served.port).write(put)
    await idle.until(({ received }) => isWhole(received))
    await served.server.close(60_000)
    await idle.until(({ closed }) => closed)
  })

  it('obey the header and keep-alive timeouts', async () => {
    served = await serveFake({ headTimeoutMs: 300, keepAliveMs: 600 })
    await new RawConnection(served.port).until(({ closed }) => closed)
    const used = new RawConnection(served.port).write(bytesOf({ method: 'GET', rawKey: 'a', value: Buffer.alloc(0) }))
    await used.until(({ closed }) => closed)
    expect(used.received).toMatch(/^HTTP\/1\.1 404 /)
  })
})
