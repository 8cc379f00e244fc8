import { isUtf8 } from 'node:buffer'
import { asBuffer, badRequest, type CordilleraError } from '@cordillera/base'
import type { TObject, TSchema } from 'typebox'
import { Check } from 'typebox/schema'
import { quoteInput } from '../messages/problem.js'

export interface RouteBody<Schema extends TObject = TObject> {
  readonly schema: Schema
  /** Refuse a missing body even if all members are optional. */
  readonly required?: true | undefined
  readonly examples: Readonly<Record<string, object>>
}

/** Deep nesting costs far more time and memory than its size suggests. No route needs over 3. */
const NESTING_MAX = 32

/** Returns undefined for an empty body. */
export function parseJsonBody(bytes: Uint8Array): unknown {
  if (bytes.length === 0) return undefined
  if (isNestedDeeper(bytes, NESTING_MAX)) throw badRequest(`the body is nested more than ${NESTING_MAX} levels deep`)
  // RFC 8259 lets a parser ignore a byte order mark, which a file from Windows may have.
  return parseJson(decodeUtf8(bytes).replace(/^\ufeff/, ''))
}

export function decodeUtf8(bytes: Uint8Array): string {
  if (!isUtf8(bytes)) throw badRequest('the body is not UTF-8')
  return asBuffer(bytes).toString('utf8')
}

export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw notJson(cause instanceof Error ? cause.message : String(cause))
  }
}

function isNestedDeeper(text: Uint8Array, depthMax: number): boolean {
  let depth = 0
  let isInString = false
  for (let at = 0; at < text.length; at++) {
    const byte = text[at]!
    if (isInString) {
      if (byte === QUOTE) isInString = false
      else if (byte === BACKSLASH) at++
    } else if (byte === QUOTE) {
      isInString = true
    } else if (byte === OPENING_BRACKET || byte === OPENING_BRACE) {
      if (++depth > depthMax) return true
    } else if (byte === CLOSING_BRACKET || byte === CLOSING_BRACE) {
      depth--
    }
  }
  return false
}

export const [QUOTE, BACKSLASH, COMMA] = [0x22, 0x5c, 0x2c]
export const [OPENING_BRACKET, CLOSING_BRACKET, OPENING_BRACE, CLOSING_BRACE] = [0x5b, 0x5d, 0x7b, 0x7d]

/** Validates a body without coercing types. Throws BAD_REQUEST with the name of the bad member. */
export function checkedBody({ schema, required }: RouteBody, body: unknown): object {
  const requiredMembers: readonly string[] = schema.required ?? []
  if (body === undefined) {
    if (!needsBody({ schema, required })) return {}
    throw badRequest(`the body is missing; send a JSON object with ${Object.keys(schema.properties).join(', ')}`)
  }
  if (typeof body !== 'object' || body === null || Array.isArray(body)) {
    throw badRequest(`the body must be a JSON object, not ${quoteInput(body)}`)
  }
  refuseUnknownMembers(schema, body)
  const missing = requiredMembers.find((name) => !Object.hasOwn(body, name))
  if (missing !== undefined) throw badRequest(`the member ${missing} is missing`)
  const members = Object.entries(body)
  if (members.length < membersMinOf(schema)) {
    throw badRequest(`the body must have at least one of ${Object.keys(schema.properties).join(', ')}`)
  }
  for (const [name, value] of members) {
    const member = schema.properties[name]!
    if (Check(member, value)) continue
    // Name the bad member of a nested object.
    if ('properties' in member && value?.constructor === Object)
      checkedBody({ schema: member as TObject, examples: {} }, value)
    throw refusalOf(name, member, value)
  }
  return body
}

export function needsBody({ schema, required }: Pick<RouteBody, 'schema' | 'required'>): boolean {
  return required ?? ((schema.required ?? []).length > 0 || membersMinOf(schema) > 0)
}

function membersMinOf(schema: TObject): number {
  return (schema as { minProperties?: number }).minProperties ?? 0
}

function refuseUnknownMembers({ properties }: TObject, body: object): void {
  const known = Object.keys(properties)
  const unknown = Object.keys(body).find((name) => !known.includes(name))
  if (unknown === undefined) return
  const takes = known.length === 0 ? 'this command takes no members' : `allowed members: ${known.join(', ')}`
  throw badRequest(`unknown member ${quoteInput(unknown)}; ${takes}`)
}

function refusalOf(name: string, member: TSchema, value: unknown): CordilleraError {
  const { items, minItems = 0 } = member as { items?: TSchema; minItems?: number }
  if (items === undefined) return badRequest(`${name} must be ${expectation(member)}, not ${quoteInput(value)}`)
  if (!Array.isArray(value)) return badRequest(`${name} must be a list, not ${quoteInput(value)}`)
  if (value.length < minItems) return badRequest(`${name} must have at least ${minItems} item(s)`)
  const at = value.findIndex((item) => !Check(items, item))
  return at < 0 ? badRequest(`${name} has too many or repeated items`) : refusalOfItem(name, at, items, value[at])
}

export function refusalOfItem(name: string, at: number, schema: TSchema, value: unknown): CordilleraError {
  return badRequest(`${name}[${at}] is not valid: ${faultOfItem(schema, value) ?? quoteInput(value)}`)
}

/** The variants of a union must be objects that differ in their member `op`. */
function faultOfItem(schema: TSchema, value: unknown): string | undefined {
  const { anyOf, properties } = schema as { anyOf?: TObject[]; properties?: object }
  if (anyOf === undefined && properties === undefined)
    return `it must be ${expectation(schema)}, not ${quoteInput(value)}`
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    return `it must be an object, not ${quoteInput(value)}`
  const ops = anyOf?.map((variant) => (variant.properties.op as { const?: unknown }).const) ?? []
  const variant = anyOf === undefined ? (schema as TObject) : anyOf[ops.indexOf((value as { op?: unknown }).op)]
  if (variant === undefined) return `op must be one of ${ops.join(', ')}`
  try {
    checkedBody({ schema: variant, examples: {} }, value)
    return undefined
  } catch (error) {
    return (error as Error).message
  }
}

/** Rewords the validator's complaint about a query or path parameter. */
export function refusalOfParameter(
  { properties }: TObject,
  error: { readonly instancePath: string; readonly params: Record<string, unknown> } | undefined,
): CordilleraError {
  const { additionalProperty, missingProperty } = error?.params ?? {}
  if (missingProperty !== undefined) return badRequest(`the parameter ${missingProperty} is missing`)
  if (additionalProperty !== undefined) {
    const known = Object.keys(properties).join(', ')
    return badRequest(
      `unknown parameter ${quoteInput(additionalProperty)}; ${known === '' ? 'this route takes none' : `use ${known}`}`,
    )
  }
  const name = error?.instancePath.slice(1) ?? ''
  return badRequest(`${name} must be ${expectation(properties[name] ?? { type: 'integer', minimum: 1 })}`)
}

function expectation(member: TSchema): string {
  const { type, minimum, maximum } = member as { type?: string; minimum?: number; maximum?: number }
  const [schema, alternative] = (member as { anyOf?: { type?: string }[] }).anyOf ?? []
  if (alternative?.type === 'null') return expectation(schema!)
  if ('enum' in member) return `one of ${(member.enum as string[]).join(', ')}`
  if ('const' in member) return String(member.const)
  if (type === 'object') return 'an object'
  if (type === 'boolean') return 'true or false'
  if (type === 'string') return 'pattern' in member ? `a string that matches ${member.pattern}` : 'a string'
  const noun = type === 'integer' ? 'an integer' : 'a number'
  const isUnbounded = maximum === undefined || maximum === Number.MAX_SAFE_INTEGER
  return isUnbounded ? `${noun} of at least ${minimum}` : `${noun} from ${minimum} to ${maximum}`
}

export function notJson(reason: string): CordilleraError {
  return badRequest(`the body is not JSON: ${reason}`)
}
