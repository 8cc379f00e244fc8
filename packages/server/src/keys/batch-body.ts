import type { Buffer } from 'node:buffer'
import { ExpiresAtSchema, IncrementSchema, MaxSumSchema, MinSumSchema, StrictObject, TtlSchema } from '@cordillera/api'
import { asBuffer, badRequest, CordilleraError } from '@cordillera/base'
import { BATCH_LIMITS, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { type Static, Type } from 'typebox'
import { Compile } from 'typebox/schema'
import { COMMAND_BODY_BYTES_MAX } from '../limits.js'
import type { TimeSlicer } from '../load/time-slicer.js'
import {
  BACKSLASH,
  CLOSING_BRACE,
  CLOSING_BRACKET,
  COMMA,
  checkedBody,
  decodeUtf8,
  notJson,
  OPENING_BRACE,
  OPENING_BRACKET,
  parseJson,
  parseJsonBody,
  QUOTE,
  refusalOfItem,
} from '../routing/json-body.js'

/**
 * The body of `POST /v1/batch`, parsed and checked a few operations at a time. Parsing all of it at
 * once would block the event loop, and Raft with it.
 */
const IfVersion = Type.Optional(
  Type.Integer({
    minimum: 0,
    maximum: Number.MAX_SAFE_INTEGER,
    description: 'Write only if this is the newest version of the key. 0: only if the key does not exist.',
  }),
)
const OpEncoding = Type.Optional(
  Type.Literal('base64url', { description: 'Encoding of this operation’s key and value.' }),
)
const BatchOp = Type.Union([
  StrictObject({
    op: Type.Literal('put'),
    key: Type.String(),
    value: Type.String(),
    ifVersion: IfVersion,
    ttlMs: Type.Optional(TtlSchema),
    expiresAt: Type.Optional(ExpiresAtSchema),
    encoding: OpEncoding,
  }),
  StrictObject({ op: Type.Literal('del'), key: Type.String(), ifVersion: IfVersion, encoding: OpEncoding }),
  StrictObject({
    op: Type.Literal('add'),
    key: Type.String(),
    by: IncrementSchema,
    min: Type.Optional(MinSumSchema),
    max: Type.Optional(MaxSumSchema),
    ifVersion: IfVersion,
    ttlMs: Type.Optional({ ...TtlSchema, description: 'The time to live of a counter that this operation creates.' }),
    encoding: OpEncoding,
  }),
  StrictObject({
    op: Type.Literal('check'),
    key: Type.String(),
    ifVersion: Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description: 'The batch fails unless the key has this version. 0: unless it is absent.',
    }),
    encoding: OpEncoding,
  }),
])
export type BatchOp = Static<typeof BatchOp>

export const BatchBody = StrictObject({
  ops: Type.Array(BatchOp, {
    minItems: 1,
    maxItems: BATCH_LIMITS.operationsMax,
    description: 'Executed in order, also if a key occurs twice.',
  }),
})

/**
 * Counts operations in the chunks of a body as they arrive. Returns BATCH_TOO_LARGE as soon as
 * there are too many, before the rest is received and parsed.
 */
export function operationLimit(operationsMax: number): (chunk: Uint8Array) => CordilleraError | undefined {
  let count = 1
  let depth = 0
  let isText = false
  let isEscaped = false
  return (chunk) => {
    for (let i = 0; i < chunk.length; i++) {
      const byte = chunk[i]
      if (isEscaped) isEscaped = false
      else if (isText && byte === BACKSLASH) isEscaped = true
      else if (byte === QUOTE) isText = !isText
      else if (isText) continue
      else if (byte === OPENING_BRACE || byte === OPENING_BRACKET) depth++
      else if (byte === CLOSING_BRACE || byte === CLOSING_BRACKET) depth--
      else if (byte === COMMA && depth === LIST_DEPTH) count++
    }
    if (count <= operationsMax) return undefined
    return new CordilleraError('BATCH_TOO_LARGE', {
      detail: `a batch can have at most ${operationsMax} operations`,
    })
  }
}

/** Commas at this depth separate operations. */
const LIST_DEPTH = 2

/** Parses a complete body. Throws BAD_REQUEST. */
export async function* operationsOf(body: Uint8Array, slicer: TimeSlicer): AsyncGenerator<readonly BatchOp[]> {
  const bytes = asBuffer(body)
  let at = START.exec(bytes.toString('latin1', 0, MARGIN_BYTES_MAX))?.[0].length
  if (at === undefined) {
    yield whole(bytes)
    return
  }
  let count = 0
  for (let isLast = false; !isLast;) {
    const end = endOfGroup(bytes, at)
    isLast = bytes[end] === CLOSING_BRACKET
    const ops = checkedGroup(bytes.subarray(at, end), count)
    count += ops.length
    if (ops.length === 0)
      throw count === 0 ? badRequest('ops must have at least one operation') : notJson('trailing comma')
    yield ops
    at = end + 1
    if (!isLast && slicer.isOver()) await slicer.next()
  }
  const rest = bytes.toString('latin1', at, at + MARGIN_BYTES_MAX)
  if (!END.test(rest) || at + MARGIN_BYTES_MAX < bytes.length)
    throw badRequest('the body must have only the member ops')
}

/** The fallback for bodies that do not start with `{"ops":[`. */
function whole(bytes: Buffer): readonly BatchOp[] {
  if (bytes.length > COMMAND_BODY_BYTES_MAX) throw badRequest('the body must be a JSON object whose only member is ops')
  return (checkedBody({ schema: BatchBody, examples: {} }, parseJsonBody(bytes)) as Static<typeof BatchBody>).ops
}

/** Matches bytes, of which the first three may be a byte order mark. */
const START = /^(?:\xef\xbb\xbf)?[ \t\r\n]*\{[ \t\r\n]*"ops"[ \t\r\n]*:[ \t\r\n]*\[/
/** Bytes allowed before and after the list of operations. */
const MARGIN_BYTES_MAX = 1024
const END = /^[ \t\r\n]*\}[ \t\r\n]*$/
/** Tiny operations share a call of the parser, and a group still parses within a time slice. */
const GROUP_BYTES_MIN = 16 * 1024
/** Fits the largest key and value in hex. */
const OPERATION_BYTES_MAX = 2 * VALUE_BYTES_MAX + (1 << 20)

/** A valid operation is flat and has up to seven members. Parsing millions would block Raft. */
const MEMBERS_MAX = 16
/** A valid operation has depth 1. The slack lets small mistakes get a more precise error. */
const DEPTH_MAX = 4

/**
 * Finds the comma or bracket that ends the next group of operations, which has at least
 * {@link GROUP_BYTES_MIN} bytes.
 */
function endOfGroup(bytes: Buffer, from: number): number {
  const endMax = Math.min(bytes.length, from + OPERATION_BYTES_MAX)
  let depth = 0
  let members = 1
  let isText = false
  for (let i = from; i < endMax; i++) {
    const byte = bytes[i]
    if (byte === QUOTE) {
      isText = !isText
    } else if (isText) {
      if (byte === BACKSLASH) i++
    } else if (byte === COMMA) {
      if (depth === 0 && i - from >= GROUP_BYTES_MIN) return i
      members = depth === 0 ? 1 : members + 1
      if (members > MEMBERS_MAX) throw badRequest('an operation has too many members')
    } else if (byte === OPENING_BRACE || byte === OPENING_BRACKET) {
      if (++depth > DEPTH_MAX) throw badRequest('an operation is nested too deeply')
    } else if (byte === CLOSING_BRACE || byte === CLOSING_BRACKET) {
      if (depth-- > 0) continue
      if (byte === CLOSING_BRACKET) return i
      throw notJson('a list ends with }')
    }
  }
  if (endMax < bytes.length)
    throw new CordilleraError('BATCH_TOO_LARGE', {
      detail: 'an operation is too large; use base64url if its value needs many escapes',
    })
  throw notJson('unexpected end')
}

function checkedGroup(text: Buffer, countBefore: number): readonly BatchOp[] {
  const ops = parseJson(`[${decodeUtf8(text)}]`) as unknown[]
  operationCheck ??= Compile(BatchOp)
  for (let i = 0; i < ops.length; i++) {
    if (!operationCheck.Check(ops[i])) throw refusalOfItem('ops', countBefore + i, BatchOp, ops[i])
  }
  return ops as BatchOp[]
}

/** Created at the first batch, so that it does not delay the start. */
let operationCheck: ReturnType<typeof Compile<typeof BatchOp>> | undefined
