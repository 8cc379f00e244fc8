import type { IncomingMessage } from 'node:http'
import {
  CordilleraError,
  type ErrorCode,
  isoTime,
  isTransient,
  keyToText,
  NO_BYTES,
  WATCH_COMMAND_SILENCE_MS,
} from '@cordillera/base'
import { delay } from '@cordillera/runtime'
import type { CommandContext } from '../command-context.js'
import { problemError, queryOf } from '../http/api-client.js'
import { EndpointFailover } from '../http/endpoint-failover.js'
import { cellText } from '../output/table.js'
import { type Decoded, entryDecoderOf, NOT_MSGPACK } from './entry-decoder.js'
import { bytesFromApi, keysForApi, showApiKey } from './key-arguments.js'
import { wholePartsOf } from './whole-parts.js'

/** Keeps the command from spinning while all nodes refuse. It resumes where it stopped. */
const RECONNECT_MS = 500
/** Advice for a watch that could not continue from its version. */
const RESUME_REMEDIES: Partial<Record<ErrorCode, string>> = {
  COMPACTED: 'add --initial',
  BAD_REQUEST: 'if --since is from another database, add --initial',
}

interface Line {
  readonly version: number
  readonly events: readonly ({
    type: string
    key: string
    value?: string
    expiresAt?: number
    encoding?: string
  } & Decoded)[]
  readonly reset?: true
  readonly more?: true
  readonly error?: { readonly status: number }
}

/** Once the watch has started, this reconnects until an error is final. */
export async function kvWatch(context: CommandContext): Promise<void> {
  context.io.exitWhenOutputCloses?.()
  const failover = new EndpointFailover(context.client)
  await follow(context, failover).finally(() => failover.close())
}

async function follow({ isJson, io, flags }: CommandContext, failover: EndpointFailover): Promise<never> {
  const { keyspace, hashed, initial, values } = flags
  const { keys, encoding } = keysForApi([flags.key, flags.prefix, flags.start, flags.end], flags)
  const [key, prefix, start, end] = keys
  const wholeParts = wholePartsOf({ flags, io })
  const { decode, hasFailed } = entryDecoderOf(flags)
  let hasWarned = false
  let { since } = flags
  let hasStarted = false
  for (;;) {
    let wasConnected = false
    let failure: unknown = problemError(200, NO_BYTES)
    const consume = async (response: IncomingMessage): Promise<void> => {
      if (!response.headers['content-type']?.startsWith('application/x-ndjson')) return
      hasStarted = true
      wasConnected = true
      failure = new CordilleraError('UNAVAILABLE', { detail: 'the stream has ended' })
      void failover.learn()
      for await (const text of linesOf(response)) {
        const line: Line = JSON.parse(text)
        if (line.error === undefined) {
          // The user did not ask for this encoding, so each event must name it.
          if (encoding !== flags.encoding) for (const event of line.events) event.encoding = 'base64url'
          const decoded = { ...line, events: line.events.map(decode) }
          io.out(isJson ? `${JSON.stringify(decoded)}\n` : format(decoded))
          if (!hasWarned && decoded.events.some(hasFailed)) {
            hasWarned = true
            io.err(NOT_MSGPACK)
          }
          since = line.more ? undefined : String(line.version)
          await io.drained()
        } else failure = problemError(line.error.status, Buffer.from(JSON.stringify(line.error)))
      }
    }
    const query = queryOf({ keyspace, hashed, key, prefix, wholeParts, start, end, since, initial, values, encoding })
    await failover.client
      .request(`/v1/watch${query}`, { consume, silenceMs: WATCH_COMMAND_SILENCE_MS })
      .catch((error) => {
        failure = error
      })
    if (!hasStarted || !isTemporary(failure, wasConnected))
      throw initial || since === undefined ? failure : withResumeRemedy(failure)
    if (wasConnected) io.err(`Reconnecting: ${cellText(failure.message)}\n`)
    await delay(RECONNECT_MS)
    await failover.moveOn()
  }
}

function withResumeRemedy(cause: unknown): unknown {
  if (!(cause instanceof CordilleraError)) return cause
  const remedy = RESUME_REMEDIES[cause.code]
  return remedy ? new CordilleraError(cause.code, { detail: cause.message, details: { remedy }, cause }) : cause
}

function isTemporary(error: unknown, wasConnected: boolean): error is CordilleraError {
  if (!(error instanceof CordilleraError)) return false
  // The token file may hold a new token by now.
  if (error.code === 'UNAUTHENTICATED') return wasConnected
  // A proxy without a backend answers without a code, which shows as INTERNAL.
  return isTransient(error) || error.code === 'INTERNAL'
}

/** Unlike `readline`, this drops a last line that was cut off. */
async function* linesOf(response: IncomingMessage): AsyncGenerator<string> {
  let rest = ''
  for await (const chunk of response.setEncoding('utf8')) {
    const lines: string[] = chunk.split('\n')
    lines[0] = rest + lines[0]
    rest = lines.pop()!
    yield* lines
  }
}

function format({ version, events, reset }: Line): string {
  const lines = events.map(({ type, key, value, expiresAt, encoding, decodedKey, decodedValue }) => {
    const word = wordOf(key, encoding) || '""'
    const entry = value === undefined ? word : `${word} ${JSON.stringify(decodedValue) ?? quote(value, encoding)}`
    const tuple = decodedKey === undefined ? '' : ` (tuple ${decodedKey})`
    const expires = expiresAt === undefined ? '' : ` (expires ${isoTime(expiresAt)})`
    return `${version} ${type} ${cellText(entry + tuple)}${expires}\n`
  })
  return (reset ? `${version} reset\n` : '') + lines.join('')
}

/** Only quoted values and the empty key begin with a quote. */
function wordOf(bytes: string, encoding: string | undefined): string {
  return showApiKey(bytes, encoding).replaceAll(' ', '\\x20').replace(/^"/, '\\x22')
}

/** Keeps each event on one line, and its fields apart. */
function quote(value: string, encoding: string | undefined): string {
  const text = encoding === undefined ? value : keyToText(bytesFromApi(value, encoding))
  if (text === undefined) return wordOf(value, encoding)
  return /^$|^"|[\s\p{Cc}]/u.test(text) ? JSON.stringify(text) : text
}
