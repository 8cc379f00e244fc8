import { Buffer } from 'node:buffer'
import { type Clock, CordilleraError } from '@cordillera/base'
import fc from 'fast-check'
import { afterEach, describe, expect, it } from 'vitest'
import { RawConnection, type Served, serveFake, testClock } from '../testing/http-client.js'

/** Compares the fast path with `node:http`. An extra header forces a request onto the latter. */
let served: Served
afterEach(() => served.close())

interface Asked {
  readonly method: 'GET' | 'PUT'
  readonly rawKey: string
  readonly value: Uint8Array
}

const asked: fc.Arbitrary<Asked> = fc.record({
  method: fc.constantFrom('GET', 'PUT'),
  rawKey: fc.constantFrom('a', 'b', 'a/../b', '%2541', '%zz', '%FF', 'k'.repeat(4_097)),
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

/** Skips the pause after an overload. */
const unthrottled: Clock = { ...testClock, after: (_, callback) => testClock.after(0, callback) }

describe('plain requests', () => {
  it('get byte for byte the same answers as from node:http', async () => {
    served = await serveFake({}, unthrottled)
    await fc.assert(
      fc.asyncProperty(
        fc.array(asked, { minLength: 1, maxLength: 12 }),
        fc.constantFrom(undefined, 'OVERLOADED', 'OUTCOME_UNKNOWN'),
        async (requests, code) => {
          served.node.failure = code && new CordilleraError(code, { detail: 'naïve' })
          const runs = []
          for (const more of [[], ['X-More: 1']]) {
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
