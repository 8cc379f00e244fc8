import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type { FastifyReply } from 'fastify'
import type { ServerDeps } from '../server-deps.js'

const JSON_TYPE = 'application/json; charset=utf-8'

/** A value that is serialized and compressed at most once. */
export class JsonAnswer<T> {
  readonly value: T
  #text: string | undefined
  #gzipped: Promise<Uint8Array> | undefined

  constructor(value: T) {
    this.value = value
  }

  async send(reply: FastifyReply): Promise<FastifyReply> {
    this.#text ??= JSON.stringify(this.value)
    reply.type(JSON_TYPE).header('Vary', 'Accept-Encoding').header('Cache-Control', 'no-store')
    if (!acceptsGzip(reply.request.headers['accept-encoding'])) return reply.send(this.#text)
    this.#gzipped ??= promisify(gzip)(this.#text)
    const body = await this.#gzipped
    return reply.header('Content-Encoding', 'gzip').send(body)
  }
}

function acceptsGzip(header = ''): boolean {
  return header.split(',').some((coding) => /^\s*gzip\s*(?:;\s*q=(?!0(?:\.0*)?\s*$).*)?$/i.test(coding))
}

/**
 * Returns a function whose callers share one answer, so that ten consoles cost no more than one.
 * The answer is kept for `keptMs` after it is complete. A failure is not kept.
 */
export function cachedAnswer<T>(
  { clock, gate }: ServerDeps,
  collect: () => Promise<T>,
  keptMs: (value: T) => number,
): () => Promise<JsonAnswer<T>> {
  let answer: Promise<JsonAnswer<T>> | undefined
  const forget = (): void => {
    answer = undefined
  }
  const keep = ({ value }: JsonAnswer<T>): void => {
    const timer = clock.after(keptMs(value), () => {
      forget()
      unsubscribe()
    })
    const unsubscribe = gate.onClosing(() => timer.cancel())
  }
  return () => {
    if (answer === undefined) {
      answer = collect().then((value) => new JsonAnswer(value))
      answer.then(keep, forget)
    }
    return answer
  }
}
