import { promisify } from 'node:util'
import { gunzip, gzip } from 'node:zlib'
import type { FastifyReply } from 'fastify'
import type { ServerDeps } from '../server-deps.js'

const JSON_TYPE = 'application/json; charset=utf-8'

/**
 * Returns a handler whose callers share one answer, so that ten consoles cost no more than one.
 * The answer is kept for `keptMs` after it is complete. A failure is not kept.
 *
 * Only the compressed bytes are kept. The value and its text are far larger, and would need a full
 * garbage collection after living that long.
 */
export function cachedAnswer<T>(
  { clock, requestGate }: ServerDeps,
  collect: () => Promise<T>,
  keptMs: (value: T) => number,
): (request: unknown, reply: FastifyReply) => Promise<FastifyReply> {
  let answer: Promise<Uint8Array> | undefined
  const forget = (): void => {
    answer = undefined
  }
  const forgetAfter = (ms: number): void => {
    const timer = clock.after(ms, () => {
      forget()
      unsubscribe()
    })
    const unsubscribe = requestGate.onClosing(() => timer.cancel())
  }
  const compress = (value: T): Promise<Uint8Array> => {
    const ms = keptMs(value)
    return promisify(gzip)(JSON.stringify(value)).then((bytes) => {
      forgetAfter(ms)
      return bytes
    })
  }
  return async (_, reply) => {
    if (answer === undefined) {
      answer = collect().then(compress)
      answer.catch(forget)
    }
    const gzipped = await answer
    reply.type(JSON_TYPE).header('Vary', 'Accept-Encoding')
    if (acceptsGzip(reply.request.headers['accept-encoding']))
      return reply.header('Content-Encoding', 'gzip').send(gzipped)
    return reply.send((await promisify(gunzip)(gzipped)).toString())
  }
}

function acceptsGzip(header = ''): boolean {
  return header.split(',').some((coding) => /^\s*gzip\s*(?:;\s*q=(?!0(?:\.0*)?\s*$).*)?$/i.test(coding))
}
