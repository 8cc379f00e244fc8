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
export interface RpcMethod<Request, Reply> {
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

/** The schemas use valibot, because every `open()` loads them, and typebox is slow to import. */
export function defineRpc<Request, Reply>(
  method: RpcMethod<Request, Reply>,
): RpcMethod<Immutable<Request>, Immutable<Reply>> {
  return method as RpcMethod<Immutable<Request>, Immutable<Reply>>
}

type Handler<Request, Reply> = (request: Request, from: NodeId, login?: Login) => Reply | Promise<Reply>

interface Entry {
  readonly method: RpcMethod<unknown, unknown>
  readonly handler: Handler<unknown, unknown>
}

/**
 * For calls that set none. It is twice the silence that drops a link, so a dead node usually fails
 * the call first.
 */
const TIMEOUT_MS = 2_000

/**
 * The RPC server and client of one process: it holds the handlers, and calls other nodes.
 *
 * Every request and reply that crosses the network is validated. A call to the local node runs its
 * handler directly, without encoding, validation or timeout.
 */
export class RpcEndpoint {
  readonly self: NodeId
  readonly #links: Pick<PeerLinks, 'callRpc' | 'isUp'>
  readonly #protocolFor: (peer: NodeId) => number
  readonly #table = new Map<string, Entry>()

  constructor(
    self: NodeId,
    links: Pick<PeerLinks, 'callRpc' | 'isUp'>,
    protocolFor: (peer: NodeId) => number = () => Protocol.first,
  ) {
    this.#protocolFor = protocolFor
    this.self = self
    this.#links = links
  }

  handle<Request, Reply>(method: RpcMethod<Request, Reply>, handler: NoInfer<Handler<Request, Reply>>): void {
    assert(!this.#table.has(method.name), 'an RPC has only one handler')
    this.#table.set(method.name, { method, handler } as Entry)
  }

  /** True for the local node and for every connected node. */
  canReach(node: NodeId): boolean {
    return node === this.self || this.#links.isUp(node)
  }

  /** Rejects like {@link PeerLinks.callRpc}, or with `CORRUPT` if the reply is malformed. */
  async call<Request, Reply>(to: NodeId, method: RpcMethod<Request, Reply>, request: NoInfer<Request>): Promise<Reply> {
    if (to === this.self) return this.#lookUp(to, method.name).handler(request, to) as Reply
    const body = method.encodeRequest
      ? method.encodeRequest(request as Immutable<Request>, this.#protocolFor(to))
      : request
    const reply = await this.#links.callRpc(to, method.name, body, method.timeoutMs ?? TIMEOUT_MS)
    return parse(method.reply, reply, 'CORRUPT', `reply to "${method.name}"`)
  }

  /** Like {@link call}, but resolves to undefined if the node is unreachable or the call fails. */
  async tryCall<Request, Reply>(
    to: NodeId,
    method: RpcMethod<Request, Reply>,
    request: NoInfer<Request>,
  ): Promise<Reply | undefined> {
    return this.canReach(to) ? this.call(to, method, request).catch(ignoreCoded) : undefined
  }

  /** Serves a call from the network. The handler starts in this turn, so calls keep their order. */
  readonly onRpc = async (from: NodeId, name: string, body: unknown, login?: Login): Promise<unknown> => {
    const { method, handler } = this.#lookUp(from, name)
    const request = parse(method.request, body, 'BAD_REQUEST', `"${name}" request`)
    const needed = method.needs?.(request as Immutable<unknown>)
    if (needed !== undefined) login?.requireAccess(needed.access, needed.start, needed.end)
    const reply = await handler(request, from, login)
    return method.encodeReply ? method.encodeReply(reply as Immutable<unknown>, this.#protocolFor(from)) : reply
  }

  /** To a client, a call that is reserved for nodes does not exist. */
  #lookUp(from: NodeId, name: string): Entry {
    const entry = this.#table.get(name)
    const isForClients = entry?.method.allowed === 'all-clients' || entry?.method.needs !== undefined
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
