import {
  assert,
  CordilleraError,
  type ErrorCode,
  ignoreCoded,
  isClientId,
  type NodeId,
  Protocol,
} from '@cordillera/base'
import type { Login, SpanAccess } from '@cordillera/ranges'
import * as v from 'valibot'
import type { PeerLinks } from './peer-links.js'

type Immutable<T> = T extends number | string ? T : { readonly [K in keyof T]: Immutable<T[K]> }

/** The read-only type of the values that a schema produces. */
export type Infer<Schema extends v.GenericSchema> = Immutable<v.InferOutput<Schema>>

/**
 * A remote procedure. Declare it once, beside the code that handles it. Object schemas ignore
 * unknown members, so a newer release can add some. An older release answers a new call with
 * `NOT_FOUND`.
 */
export interface Call<Request, Reply> {
  readonly name: string
  readonly request: v.GenericSchema<unknown, Request>
  readonly reply: v.GenericSchema<unknown, Reply>
  /** Defaults to `nodes`. With `all-clients`, a handler of user data must check the login itself. */
  readonly allowed?: 'nodes' | 'all-clients'
  /** Opens the call to the clients whose grants allow this access. */
  needs?(request: NoInfer<Immutable<Request>>): SpanAccess
  /** How long the caller waits for a remote reply. Defaults to two seconds. */
  readonly timeoutMs?: number
  /** If a schema transforms its input, the matching encoder does the inverse. */
  encodeRequest?(request: NoInfer<Immutable<Request>>, protocol: number): unknown
  encodeReply?(reply: NoInfer<Immutable<Reply>>, protocol: number): unknown
}

export function defineCall<Request, Reply>(call: Call<Request, Reply>): Call<Immutable<Request>, Immutable<Reply>> {
  return call as Call<Immutable<Request>, Immutable<Reply>>
}

type Handler<Request, Reply> = (request: Request, from: NodeId, login?: Login) => Reply | Promise<Reply>

interface Entry {
  readonly call: Call<unknown, unknown>
  readonly handler: Handler<unknown, unknown>
}

/**
 * For calls that set none. It is twice the silence that drops a link, so a dead node usually fails
 * the call first.
 */
const TIMEOUT_MS = 2_000

/**
 * The table of calls that this process handles, and the way to call other nodes.
 *
 * Every request and reply that crosses the network is validated. A call to the local node runs its
 * handler directly, without encoding, validation or timeout.
 */
export class Calls {
  readonly self: NodeId
  readonly #links: Pick<PeerLinks, 'ask' | 'isUp'>
  readonly #protocolFor: (peer: NodeId) => number
  readonly #table = new Map<string, Entry>()

  constructor(
    self: NodeId,
    links: Pick<PeerLinks, 'ask' | 'isUp'>,
    protocolFor: (peer: NodeId) => number = () => Protocol.first,
  ) {
    this.#protocolFor = protocolFor
    this.self = self
    this.#links = links
  }

  handle<Request, Reply>(call: Call<Request, Reply>, handler: NoInfer<Handler<Request, Reply>>): void {
    assert(!this.#table.has(call.name), 'a call has only one handler')
    this.#table.set(call.name, { call, handler } as Entry)
  }

  /** True for the local node and for every connected node. */
  canReach(node: NodeId): boolean {
    return node === this.self || this.#links.isUp(node)
  }

  /** Rejects like {@link PeerLinks.ask}, or with `CORRUPT` if the reply is malformed. */
  async ask<Request, Reply>(to: NodeId, call: Call<Request, Reply>, request: NoInfer<Request>): Promise<Reply> {
    if (to === this.self) return this.#lookUp(to, call.name).handler(request, to) as Reply
    const body = call.encodeRequest ? call.encodeRequest(request as Immutable<Request>, this.#protocolFor(to)) : request
    const reply = await this.#links.ask(to, call.name, body, call.timeoutMs ?? TIMEOUT_MS)
    return parse(call.reply, reply, 'CORRUPT', `reply to "${call.name}"`)
  }

  /** Like {@link ask}, but resolves to undefined if the node is unreachable or the call fails. */
  async tryAsk<Request, Reply>(
    to: NodeId,
    call: Call<Request, Reply>,
    request: NoInfer<Request>,
  ): Promise<Reply | undefined> {
    return this.canReach(to) ? this.ask(to, call, request).catch(ignoreCoded) : undefined
  }

  /** Serves a call from the network. The handler starts in this turn, so calls keep their order. */
  readonly onAsk = async (from: NodeId, name: string, body: unknown, login?: Login): Promise<unknown> => {
    const { call, handler } = this.#lookUp(from, name)
    const request = parse(call.request, body, 'BAD_REQUEST', `"${name}" request`)
    const needed = call.needs?.(request as Immutable<unknown>)
    if (needed !== undefined) login?.requireAccess(needed.access, needed.start, needed.end)
    const reply = await handler(request, from, login)
    return call.encodeReply ? call.encodeReply(reply as Immutable<unknown>, this.#protocolFor(from)) : reply
  }

  /** To a client, a call that is reserved for nodes does not exist. */
  #lookUp(from: NodeId, name: string): Entry {
    const entry = this.#table.get(name)
    const isForClients = entry?.call.allowed === 'all-clients' || entry?.call.needs !== undefined
    if (entry !== undefined && (isForClients || !isClientId(from))) return entry
    throw new CordilleraError('NOT_FOUND', { detail: `unknown call "${name}"` })
  }
}

/** Validates untrusted data. Throws an error with `code` that names the first invalid member. */
export function parse<T>(schema: v.GenericSchema<unknown, T>, value: unknown, code: ErrorCode, what: string): T {
  const result = v.safeParse(schema, value, { abortEarly: true })
  if (result.success) return result.output
  const path = v.getDotPath(result.issues[0])
  throw new CordilleraError(code, { detail: `malformed ${what}${path === null ? '' : ` at ${path}`}` })
}
