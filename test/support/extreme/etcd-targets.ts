import { type ClientHttp2Session, connect, constants, type IncomingHttpHeaders } from 'node:http2'
import { join } from 'node:path'
import { encodeFrame, METHODS, type MessageType, type Method, toJson } from '@cordillera/etcd'
import { type NodeProcess, tlsOptions } from '../../../tools/local-cluster.ts'
import { afterTest } from '../scratch.ts'
import { newAgent, outcomeOf } from './http-targets.ts'
import { answerTimeoutMs, type ExtremeValueGenerator, type Target } from './values.ts'

/** The gRPC statuses `OK`, `UNKNOWN` and `INTERNAL`. */
const OUTCOMES: Readonly<Record<string, string>> = { 0: 'ok', 2: 'UNKNOWN', 13: 'INTERNAL' }
const NESTING_MAX = 5

/** Makes a target of each etcd method, which is called through gRPC or the JSON gateway. */
export function etcdTargets(nodes: NodeProcess[]): Target[] {
  const agent = newAgent(nodes[0]!, 'admin')
  const sessions = new Map<NodeProcess, ClientHttp2Session>()
  afterTest(() => {
    for (const session of sessions.values()) session.destroy()
  })
  const sessionOf = (node: NodeProcess): ClientHttp2Session => {
    const known = sessions.get(node)
    if (known !== undefined && !known.closed && !known.destroyed) return known
    const session = connect(node.etcdUrl, { servername: 'localhost', ...tlsOptions(join(node.certs!, 'admin')) })
    sessions.set(node, session)
    return session.on('error', () => {})
  }
  return Object.values<Method>(METHODS).map(({ path, jsonPath, request: type }) => ({
    name: path,
    weight: Math.min(12, 1 + 3 * type.fields.length),
    async send(values) {
      const node = values.pick(nodes)
      const length = path === METHODS.watch.path || values.chance(0.03) ? 3 : 1
      const request = Array.from({ length }, () => newMessage(values, type, 0))
      if (jsonPath === undefined || values.chance(0.85)) {
        const frames = Buffer.concat(request.map((message) => encodeFrame(type, message)))
        return { request, outcome: await callGrpc(sessionOf(node), path, frames) }
      }
      const body = request.map((message) => JSON.stringify(toJson(type, message))).join('\n')
      return { request, outcome: await outcomeOf(node.etcdUrl, `/v3/${jsonPath}`, { method: 'POST', body, agent }) }
    },
  }))
}

function callGrpc(session: ClientHttp2Session, path: string, frames: Buffer): Promise<string> {
  const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
  const timer = setTimeout(() => stream.close(constants.NGHTTP2_CANCEL), answerTimeoutMs(path))
  let outcome = 'unanswered'
  const onHeaders = ({ 'grpc-status': status = '0' }: IncomingHttpHeaders): void => {
    outcome = OUTCOMES[`${status}`] ?? `status ${status}`
  }
  stream.on('response', onHeaders).on('trailers', onHeaders)
  stream.on('error', () => {})
  stream.resume().end(frames)
  return new Promise<string>((resolve) => stream.on('close', () => resolve(outcome))).finally(() => clearTimeout(timer))
}

function newMessage(values: ExtremeValueGenerator, { fields }: MessageType, depth: number): object {
  const alternative = values.pick(fields.filter(({ isOneof }) => isOneof))
  const message: Record<string, unknown> = {}
  for (const field of depth > NESTING_MAX ? [] : fields) {
    const isUsual = field.property === 'key' || fields.length <= 3
    if (field.isOneof ? field !== alternative : !values.chance(isUsual ? 0.9 : 0.3)) continue
    const item = () => newField(values, field, depth)
    message[field.property] = field.isRepeated ? values.list(item, depth === 0 ? 128 : 2) : item()
  }
  return message
}

function newField(
  values: ExtremeValueGenerator,
  field: MessageType['fields'][number],
  depth: number,
): NonNullable<unknown> {
  const { kind, property, names } = field
  switch (kind) {
    case 'message':
      return newMessage(values, field.type(), depth + 1)
    case 'bool':
      return values.chance()
    case 'string':
      return values.text('alice')
    case 'bytes':
      if (property === 'value') return values.value()
      return Buffer.from(property === 'rangeEnd' ? values.text(values.pick(['a0', '\0'])) : values.key(), 'latin1')
    case 'number': {
      const ordinary = /revision/i.test(property) ? values.timestamp() : values.pick(Object.values(names ?? [1, 2, 3]))
      return Math.min(2 ** 63 - 1_024, Math.trunc(values.number(ordinary)))
    }
    case 'int64':
    case 'uint64':
      return values.pick(values.isExtreme() ? [0n, -1n, 2n ** 53n, 2n ** 63n - 1n, -(2n ** 63n)] : [1n, 2n, 3n])
  }
}
