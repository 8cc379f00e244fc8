import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { CordilleraError } from '@cordillera/base'
import { checkWriteBlock, type Descriptor, decodeDescriptor, outcomeKind, spanContains } from '@cordillera/ranges'
import { PeerLinks, type RangeReply, type RangeRequest } from '@cordillera/rpc'
import { vi } from 'vitest'
import { startClient } from '../../../packages/cordillera/src/library/connect.ts'
import type { NodeProcess } from '../../../tools/local-cluster.ts'
import { eventually } from '../eventually.ts'
import { afterTest } from '../scratch.ts'
import { COMMANDS, type Context, FOR_NODES, newWrite, READS } from './range-requests.ts'
import {
  ANSWER_TIMEOUT_MS,
  answerTimeoutMs,
  type ExtremeValueGenerator,
  OWN_KEYS,
  type Sent,
  STORED_PREFIX,
  type Target,
} from './values.ts'

/** A valibot schema, as the node's probe prints it. */
interface CallSchema {
  readonly type: string
  readonly entries?: Readonly<Record<string, CallSchema>>
  readonly item?: CallSchema
  readonly wrapped?: CallSchema
  readonly options?: readonly unknown[]
  readonly pipe?: readonly { readonly type: string; readonly requirement?: number }[]
}

interface Client {
  readonly id: number
  readonly links: PeerLinks
  sequence: number
  close(): Promise<void>
}

/** Keeps the senders from spinning while a client connects again. */
const REDIAL_MS = 200
const NODE_IDS = [1, 2, 3]
/** One extreme number can make a session useless, so a client begins a new one this often. */
const COMMANDS_PER_SESSION = 40

/** Clients that log in as `connect()` does, and then send requests that no router would. */
export class MaliciousClients {
  readonly admin: Client
  readonly user: Client
  readonly spare: Client
  ranges: Descriptor[] = []
  readonly #leaders = new Map<number, number>()
  #isRefreshing = false

  /** `spare` sends the requests that cost a client its connection or its login. */
  private constructor(admin: Client, user: Client, spare: Client) {
    this.admin = admin
    this.user = user
    this.spare = spare
  }

  static async start(node: NodeProcess, tokenPath: string): Promise<MaliciousClients> {
    const clients = new MaliciousClients(await logIn(node), await logIn(node, tokenPath), await logIn(node, tokenPath))
    await eventually('the list of ranges', () => clients.#refresh(1).then(() => clients.ranges.length > 1))
    return clients
  }

  async close(): Promise<void> {
    await Promise.all([this.admin, this.user, this.spare].map((client) => client.close()))
  }

  async watchOwnKeys(): Promise<void> {
    const spans = [{ start: `${STORED_PREFIX}a/`, end: `${STORED_PREFIX}a0` }]
    const reads = [{ id: 1, spans, values: true, since: null, wanted: 0 }]
    await eventually('a watch', () => this.user.links.callRpc(1, 'watch', { session: 0, reads }, ANSWER_TIMEOUT_MS))
  }

  /** Makes a target of each call that the node serves to clients. */
  callTargets(node: NodeProcess): Target[] {
    const lines = node.log(Number.POSITIVE_INFINITY).match(/^{"event":"client-call".*/gm)!
    return lines.map((line): Target => {
      const { name, request } = JSON.parse(line) as { name: string; request: CallSchema }
      const weight = request.type === 'null' || name === 'compact' ? 1 : request.type === 'object' ? 16 : 4
      return { name: `call ${name}`, weight, send: (values) => this.#callRpc(values, name, request) }
    })
  }

  /** Makes a target of each kind of read, and each command of a write. */
  rangeTargets(): Target[] {
    const writes = COMMANDS.map((name) => [name, (context: Context) => newWrite(context, name)] as const)
    return [...Object.entries(READS), ...writes].map(([name, generate]): Target => {
      const [weight, client] = FOR_NODES.includes(name) ? [1, this.spare] : [200, this.user]
      return { name: `range ${name}`, weight, send: (values) => this.#call(values, client, generate) }
    })
  }

  /** Asks all nodes, because most calls do their work only on a leader. */
  async #callRpc(values: ExtremeValueGenerator, name: string, schema: CallSchema): Promise<Sent> {
    const { links } = name === 'log-in' ? this.spare : values.pick([this.admin, this.user])
    const request = newBody(values, schema, name)
    const asked = NODE_IDS.filter((to) => links.isUp(to)).map((to) =>
      links.callRpc(to, name, request, answerTimeoutMs(name)),
    )
    const codes = (await Promise.allSettled(asked)).map((one) =>
      one.status === 'rejected' ? (one.reason as CordilleraError).code : 'ok',
    )
    return { request, outcome: codes.includes('INTERNAL') ? 'INTERNAL' : (codes[0] ?? 'unsent') }
  }

  async #call(
    values: ExtremeValueGenerator,
    client: Client,
    generate: (context: Context) => RangeRequest,
  ): Promise<Sent> {
    const key = STORED_PREFIX + values.pick(OWN_KEYS)
    const range = this.ranges.find((one) => spanContains(one, key)) ?? this.ranges.at(-1)!
    const session = { nodeId: client.id, incarnation: 2 + Math.floor(client.sequence / COMMANDS_PER_SESSION) }
    // The request begins a transaction, or goes on with one that the whole session shares.
    const transactionSequence = values.pick([1, client.sequence + 1])
    const request = generate({ values, range, session, transactionSequence, nextSequence: () => ++client.sequence })
    if (request.kind === 'write' && !isWellFormed(request.block)) return { request, outcome: 'unsent' }
    const to = (values.chance(0.8) && this.#leaders.get(request.rangeId)) || values.pick(NODE_IDS)
    let timer: NodeJS.Timeout | undefined
    const reply = await new Promise<RangeReply | string>((resolve) => {
      if (!client.links.sendRequest(to, request, (answer) => resolve(answer ?? 'disconnected'))) resolve('unsent')
      timer = setTimeout(resolve, ANSWER_TIMEOUT_MS, 'unanswered')
    })
    clearTimeout(timer)
    if (reply === 'unsent') await pause(REDIAL_MS)
    if (typeof reply === 'string') return { request, outcome: reply }
    if (reply.kind === 'written' && reply.outcomes.at(-1)! <= 0)
      return { request, outcome: outcomeKind(reply.outcomes.at(-1)!) }
    if (reply.kind !== 'refused') return { request, outcome: reply.kind === 'unknown' ? 'unknown' : 'ok' }
    if (reply.reason === 'not-leader') this.#leaders.set(request.rangeId, reply.leader)
    if (reply.reason === 'epoch-mismatch' || reply.reason === 'no-range') await this.#refresh(to)
    return { request, outcome: reply.reason }
  }

  async #refresh(from: number): Promise<void> {
    if (this.#isRefreshing) return
    this.#isRefreshing = true
    const page = await this.admin.links.callRpc(from, 'ranges', STORED_PREFIX, ANSWER_TIMEOUT_MS).catch(() => {})
    if (Array.isArray(page)) this.ranges = page.map(({ descriptor }) => decodeDescriptor(descriptor))
    this.#isRefreshing = false
  }
}

/** Without a token, the client shows the admin certificate. */
async function logIn({ peerAddress, certs }: NodeProcess, tokenPath?: string): Promise<Client> {
  const identify = vi.spyOn(PeerLinks.prototype, 'identify')
  const tlsPath = join(certs!, tokenPath === undefined ? 'admin' : 'client')
  const { client, stop } = await startClient([peerAddress], { tlsPath, tokenPath })
  afterTest(stop)
  await client.served
  const [links, id] = [identify.mock.contexts[0] as PeerLinks, identify.mock.calls[0]![0].nodeId]
  identify.mockRestore()
  return { id, links, sequence: 0, close: stop }
}

/** A malformed block only closes the connection, and the decoders have fuzz tests of their own. */
function isWellFormed(block: Uint8Array): boolean {
  try {
    checkWriteBlock(block)
    return true
  } catch {
    return false
  }
}

function newBody(values: ExtremeValueGenerator, schema: CallSchema, name: string): unknown {
  const limit = (type: string) => schema.pipe?.find((action) => action.type === type)?.requirement
  switch (schema.type) {
    case 'null':
      return null
    case 'boolean':
      // A restore that replaces the users would rightly end the senders' logins.
      return name !== 'replaces' && values.chance()
    case 'picklist':
      return values.pick(schema.options!)
    case 'optional':
      return newBody(values, schema.wrapped!, name)
    case 'nullish':
    case 'nullable':
      return values.chance(0.7) ? newBody(values, schema.wrapped!, name) : null
    case 'number': {
      const isSmall = /^(id|session|ticket|offset|needed)$/.test(name)
      const ordinary = isSmall ? values.count() : values.timestamp()
      return values.chance(0.7) ? ordinary : values.number(ordinary, limit('min_value'), limit('max_value'))
    }
    case 'string':
      // A schema without a maximum leaves the length to its handler, which may not expect that.
      return newText(values, name).padEnd(limit('max_length') === undefined && values.chance(0.2) ? 5_000 : 0)
    case 'array':
      return values.list(() => newBody(values, schema.item!, name), limit('max_length'))
    case 'object':
      return Object.fromEntries(Object.entries(schema.entries!).map(([key, type]) => [key, newBody(values, type, key)]))
    default:
      throw new Error(`add a generator for the schema of "${name}": ${schema.type}`)
  }
}

function newText(values: ExtremeValueGenerator, name: string): string {
  if (name === 'keyspace') return values.text('other')
  if (name === 'config') {
    const settings = { [values.text('watchHistoryMs')]: values.number(60_000) }
    return JSON.stringify({ settings, access: null, keyspaces: values.list(() => values.text('other')) })
  }
  const text =
    name === 'start'
      ? values.text('a/')
      : name === 'end'
        ? values.text(values.pick(['a/2', 'a/5', 'a/9']))
        : values.key()
  return values.chance(0.95) ? STORED_PREFIX + text : text
}
