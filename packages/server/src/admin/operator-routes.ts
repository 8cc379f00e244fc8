import {
  DecommissionQuery,
  LostRangesQuery,
  LostRangesSchema,
  MergeBody,
  NODE_COMMANDS,
  type NodeCommand,
  OperatorAnswerSchema,
  type OperatorInfo,
  OperatorsSchema,
  RecoverBody,
  RecoveriesSchema,
  RecoveryBody,
  ReplicasBody,
  ScatterBody,
  ScatterQuery,
  ScatterSchema,
  SplitBody,
  SplitQuery,
  TransferLeaderBody,
  WaitQuery,
} from '@cordillera/api'
import { badRequest, conflict, notFound, REQUEST_TIMEOUT_MS } from '@cordillera/base'
import { listKeyspaces, type Span } from '@cordillera/ranges'
import type { TObject } from 'typebox'
import { type ApiRequest, type ApiRoute, idOf, route } from '../routing/api-route.js'
import type { ServedAdmin } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'
import {
  answerCommand,
  awaitOperator,
  commandAnswers,
  replyOperator,
  startAndWait,
  viewOperator,
  waitMsOf,
} from './operator-answers.js'
import { bucketStartOf, scatterOf, splitKeyOf } from './split-key.js'

/** A route that starts an operator for the node or range in its path. */
interface Command<Query extends TObject, Body extends TObject>
  extends Omit<ApiRoute<Query, Body>, 'method' | 'audience' | 'tag' | 'answers' | 'handle'> {
  start(node: ServedAdmin, id: number, request: ApiRequest<Query, Body>): Promise<OperatorInfo>
}

function command<Body extends TObject, Query extends TObject = typeof WaitQuery>({
  start,
  ...declared
}: Command<Query, Body>): (deps: ServerDeps) => ApiRoute {
  return (deps) => ({
    method: 'POST',
    audience: 'admin',
    tag: declared.path.startsWith('/v1/admin/nodes/') ? 'nodes' : 'ranges',
    query: WaitQuery,
    answers: commandAnswers,
    refusals: ['NOT_FOUND', 'CONFLICT', 'OUTCOME_UNKNOWN'],
    ...declared,
    handle: async (request: ApiRequest & ApiRequest<Query, Body>, reply) => {
      const operator = await startAndWait(deps, request.query, (node) => start(node, idOf(request), request))
      return answerCommand(reply, request.query, operator)
    },
  })
}

export function operatorRoutes(deps: ServerDeps): ApiRoute[] {
  const commands = [...nodeCommands, ...rangeCommands].map((routeOf) => routeOf(deps))
  return [...commands, scatter(deps), ...recovery(deps), ...operators(deps)]
}

const NODE_COMMAND_SUMMARIES: Readonly<Record<NodeCommand, string>> = {
  drain: 'Drain a node: move its leaderships away until it restarts',
  undrain: 'Undo drain',
  decommission: 'Decommission a node: move all its replicas away for good',
  recommission: 'Undo decommission',
}

const MACHINE_NOTE = 'With `--processes`, the id of the first process stands for the whole machine.'

const decommission = command({
  path: '/v1/admin/nodes/{nodeId}/decommission',
  operationId: 'decommissionNode',
  summary: NODE_COMMAND_SUMMARIES.decommission,
  description: `${MACHINE_NOTE} The answer is CONFLICT if the plan to remove the node is not feasible. \`force\` overrides that for zones and disk space, but not if too few nodes would be left.`,
  query: DecommissionQuery,
  start: async (node, nodeId, { query: { force } }) => {
    if (!force) await node.health.rebalances.check({ remove: [nodeId] })
    return node.placement.startOperator({ kind: 'decommission', nodeId, ...(force && { force }) })
  },
})

const nodeCommands = NODE_COMMANDS.map((kind) => {
  if (kind === 'decommission') return decommission
  return command({
    path: `/v1/admin/nodes/{nodeId}/${kind}`,
    operationId: `${kind}Node`,
    summary: NODE_COMMAND_SUMMARIES[kind],
    description: MACHINE_NOTE,
    start: (node, nodeId) => node.placement.startOperator({ kind, nodeId }),
  })
})

const UNDO_NOTE = 'Placement may undo this within seconds, unless rebalancing is paused.'

const rangeCommands = [
  command({
    path: '/v1/admin/ranges/{rangeId}/split',
    operationId: 'splitRange',
    summary: 'Split a range',
    description:
      '`key` belongs to the keyspace `default`, unless `keyspace` names another. A hash-partitioned keyspace can also be split at the start of a `bucket`. If a range already begins there, the request succeeds too. Either way, automatic merges keep the boundary.',
    query: SplitQuery,
    body: { schema: SplitBody, examples: { 'at a key': { key: 'm' }, 'in the middle': {} } },
    refusals: ['NOT_FOUND', 'CONFLICT', 'OUTCOME_UNKNOWN', 'BAD_ENCODING', 'KEY_TOO_LARGE'],
    start: startSplit,
  }),
  command({
    path: '/v1/admin/ranges/{rangeId}/merge',
    operationId: 'mergeRange',
    summary: 'Merge a range with its right neighbour',
    description: 'Without `version`, a repeated request merges the next neighbour too.',
    body: { schema: MergeBody, examples: { 'at any version': {} } },
    start: (node, rangeId, { body }) => node.placement.startOperator({ kind: 'merge', rangeId, ...body }),
  }),
  command({
    path: '/v1/admin/ranges/{rangeId}/transfer-leader',
    operationId: 'transferLeader',
    summary: 'Make another replica the leader',
    description: UNDO_NOTE,
    body: { schema: TransferLeaderBody, examples: { 'to node 2': { node: 2 } } },
    start: (node, rangeId, { body }) =>
      node.placement.startOperator({ kind: 'transfer-leader', rangeId, nodeId: body.node }),
  }),
  command({
    path: '/v1/admin/ranges/{rangeId}/replicas',
    operationId: 'changeReplicas',
    summary: 'Add, remove or move a replica',
    description: UNDO_NOTE,
    body: { schema: ReplicasBody, examples: { 'from node 1 to node 4': { add: 4, remove: 1 } } },
    start: (node, rangeId, { body: change }) => {
      if (change.add === change.remove) throw badRequest('add and remove must be different nodes')
      return node.placement.startOperator({ kind: 'change-replicas', rangeId, ...change })
    },
  }),
  command({
    path: '/v1/admin/ranges/{rangeId}/recover',
    operationId: 'recoverRange',
    summary: 'Recover a range that lost most of its replicas',
    description:
      'The range continues from its most up-to-date replica that can be reached. Acknowledged writes may be lost. Without `"acceptDataLoss": true`, nothing happens, and the error says what may be lost. The answer is CONFLICT if the range has a leader, may still elect one, or is being merged, and NOT_FOUND if no replica can be reached. Recover range 1, the system range, first. With a `fingerprint` from `GET /v1/admin/recovery`, a range that has changed since is refused too.',
    body: { schema: RecoverBody, examples: { confirmed: { acceptDataLoss: true } } },
    start: (node, rangeId, { body }) =>
      node.placement.recoverRange(rangeId, body.acceptDataLoss === true, body.fingerprint),
  }),
]

async function startSplit(
  node: ServedAdmin,
  rangeId: number,
  { query, body }: ApiRequest<typeof SplitQuery, typeof SplitBody>,
): Promise<OperatorInfo> {
  const { key, bucket, ...expected } = body
  if (bucket !== undefined) {
    if (key !== undefined) throw badRequest('bucket cannot be combined with key')
    return node.placement.startOperator({ kind: 'split', rangeId, key: bucketStartOf(bucket, query), ...expected })
  }
  if (key !== undefined) {
    return node.placement.startOperator({ kind: 'split', rangeId, key: splitKeyOf(key, query), ...expected })
  }
  const stray = (['encoding', 'keyspace', 'hashed'] as const).find((name) => query[name] !== undefined)
  if (stray === undefined) return node.placement.startOperator({ kind: 'split', rangeId, ...expected })
  throw badRequest(`${stray} requires key`)
}

function recovery({ requestGate }: ServerDeps): ApiRoute[] {
  const both = { path: '/v1/admin/recovery', tag: 'ranges' } as const
  return [
    route({
      ...both,
      method: 'GET',
      audience: 'viewer',
      operationId: 'listLostRanges',
      summary: 'List the ranges without a majority, and what their recovery may lose',
      query: LostRangesQuery,
      answers: { 200: { description: 'The ranges by id, so the system range is first.', schema: LostRangesSchema } },
      handle: async ({ query }) => {
        if (query.range !== undefined) return requestGate.node().placement.assessRanges([query.range])
        const { findings } = await requestGate.node().doctor()
        const codes = ['SYSTEM_RANGE_DOWN', 'RANGE_NO_MAJORITY', 'REPLICA_FAILED']
        const lost = findings.filter(({ code, severity }) => severity === 'critical' && codes.includes(code))
        return requestGate.node().placement.assessRanges(lost.flatMap(({ ranges }) => ranges).sort((a, b) => a - b))
      },
    }),
    route({
      ...both,
      method: 'POST',
      audience: 'admin',
      operationId: 'recoverRanges',
      summary: 'Recover listed ranges, unless they have changed since',
      body: { schema: RecoveryBody, examples: { nothing: { acceptDataLoss: true, ranges: [] } } },
      answers: { 200: { description: 'The outcome for each range. Repeating is safe.', schema: RecoveriesSchema } },
      handle: async ({ body }) => ({ ranges: await requestGate.node().placement.recoverRanges(body.ranges) }),
    }),
  ]
}

function scatter({ requestGate, clock }: ServerDeps): ApiRoute {
  /** Empty ranges are worth spreading before a load, but one empty range means a mistyped name. */
  async function holdsNothing(caller: ApiRequest['raw'], span: Span): Promise<boolean> {
    if ((await requestGate.node().ranges({ span, limit: 2 })).ranges.length > 1) return false
    const router = requestGate.router(caller)
    return (await listKeyspaces((plan) => router.scan(plan, clock.now() + REQUEST_TIMEOUT_MS), [span])).length === 0
  }
  return route({
    method: 'POST',
    path: '/v1/admin/ranges/scatter',
    audience: 'admin',
    operationId: 'scatterRanges',
    tag: 'ranges',
    summary: 'Split at many keys, and spread those ranges, or those of a prefix, over the nodes',
    query: ScatterQuery,
    body: { schema: ScatterBody, examples: { 'new ranges': { keys: ['g', 'p'] }, 'a prefix': { prefix: 'user/' } } },
    answers: { 200: { description: 'Moves run for 30 s. Repeat the request until `done`.', schema: ScatterSchema } },
    refusals: ['NOT_FOUND', 'CONFLICT', 'BAD_ENCODING', 'KEY_TOO_LARGE'],
    handle: async ({ raw, query, body }) => {
      const [wanted, node] = [scatterOf(body, query), requestGate.node()]
      if (wanted.span !== undefined && (await holdsNothing(raw, wanted.span))) {
        const cause = `the keyspace ${query.keyspace ?? 'default'} holds no keys${body.prefix ? ' with this prefix' : ''}`
        throw notFound(`${cause}, so there is nothing to scatter; to prepare for a load, give keys to split at`)
      }
      if ((await node.placement.settings()).placementEnabled) return { done: await node.presplitter.scatter(wanted) }
      throw conflict('placementEnabled is off; turn it on, and pause rebalancing instead')
    },
  })
}

function operators(deps: ServerDeps): ApiRoute[] {
  const one = { path: '/v1/admin/operators/{operatorId}', tag: 'operators', query: WaitQuery } as const
  const texts = new WeakMap<readonly OperatorInfo[], string>()
  return [
    {
      method: 'GET',
      path: '/v1/admin/operators',
      audience: 'viewer',
      operationId: 'listOperators',
      tag: 'operators',
      summary: 'List running and recent operators, newest first',
      answers: { 200: { description: 'The operators.', schema: OperatorsSchema } },
      // Consoles poll this, so an unchanged list is serialized only once.
      handle: async (_, reply) => {
        const list = await deps.requestGate.node().placement.operators()
        if (!texts.has(list)) texts.set(list, JSON.stringify({ operators: list.map(viewOperator) }))
        return reply.type('application/json; charset=utf-8').send(texts.get(list))
      },
    },
    route({
      ...one,
      method: 'GET',
      audience: 'viewer',
      operationId: 'getOperator',
      summary: 'Show an operator; with `wait=true`, once it has finished',
      answers: { 200: { description: 'The operator, whatever its state.', schema: OperatorAnswerSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => {
        const waitMs = waitMsOf(request.query)
        return { operator: viewOperator(await awaitOperator(deps, idOf(request), waitMs)) }
      },
    }),
    route({
      ...one,
      method: 'DELETE',
      audience: 'admin',
      operationId: 'cancelOperator',
      summary: 'Cancel an operator if it can still be undone',
      answers: {
        200: { description: 'The operator has finished; see `state`.', schema: OperatorAnswerSchema },
        202: { description: 'The operator will finish soon.', schema: OperatorAnswerSchema },
      },
      refusals: ['NOT_FOUND', 'CONFLICT', 'OUTCOME_UNKNOWN'],
      handle: async (request, reply) => {
        const operator = await startAndWait(deps, request.query, (node) => node.placement.cancelOperator(idOf(request)))
        return replyOperator(reply, operator.state === 'running' ? 202 : 200, operator)
      },
    }),
  ]
}
